package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net"
	"os"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"google.golang.org/grpc"
	registration "k8s.io/kubelet/pkg/apis/pluginregistration/v1"
)

// servePlugin serves the CSI socket and the registration socket until ctx ends.
func servePlugin(ctx context.Context, node *nodeServer) error {
	failed := make(chan error, 3)
	id := &identity{name: node.cloud.Driver, failed: failed}
	plugin, registrar := grpc.NewServer(), grpc.NewServer()
	csi.RegisterIdentityServer(plugin, id)
	csi.RegisterNodeServer(plugin, node)
	registration.RegisterRegistrationServer(registrar, id)
	for _, socket := range []struct {
		path   string
		server *grpc.Server
	}{{"/csi/csi.sock", plugin}, {"/registration/" + id.name + "-reg.sock", registrar}} {
		if err := removeIfExists(socket.path); err != nil {
			return err
		}
		listener, err := net.Listen("unix", socket.path)
		if err != nil {
			return err
		}
		defer listener.Close()
		go func() { failed <- socket.server.Serve(listener) }()
	}
	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
		return nil
	}
}

func removeIfExists(path string) error {
	if err := os.Remove(path); !errors.Is(err, os.ErrNotExist) {
		return err
	}
	return nil
}

type identity struct {
	csi.UnimplementedIdentityServer
	registration.UnimplementedRegistrationServer
	name   string
	failed chan<- error
}

func (i *identity) GetPluginInfo(context.Context, *csi.GetPluginInfoRequest) (*csi.GetPluginInfoResponse, error) {
	return &csi.GetPluginInfoResponse{Name: i.name, VendorVersion: "1"}, nil
}

func (i *identity) Probe(context.Context, *csi.ProbeRequest) (*csi.ProbeResponse, error) {
	return &csi.ProbeResponse{}, nil
}

func (i *identity) GetInfo(context.Context, *registration.InfoRequest) (*registration.PluginInfo, error) {
	return &registration.PluginInfo{Type: registration.CSIPlugin, Name: i.name, SupportedVersions: []string{"1.0.0"},
		Endpoint: "/var/lib/kubelet/plugins/" + i.name + "/csi.sock"}, nil
}

// NotifyRegistrationStatus ends the program after a failure, as node-driver-registrar does.
func (i *identity) NotifyRegistrationStatus(_ context.Context, s *registration.RegistrationStatus) (*registration.RegistrationStatusResponse, error) {
	log.Printf("registered: %t", s.PluginRegistered)
	if !s.PluginRegistered {
		i.failed <- fmt.Errorf("registration failed: %s", s.Error)
	}
	return &registration.RegistrationStatusResponse{}, nil
}
