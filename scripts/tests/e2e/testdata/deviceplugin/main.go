// Command deviceplugin offers harmless devices: two widgets through kubelet.sock, and one gadget through
// plugins_registry and CDI. A device is unhealthy while device-plugins has a file with its name.
package main

import (
	"context"
	"log"
	"net"
	"os"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	api "k8s.io/kubelet/pkg/apis/deviceplugin/v1beta1"
	registration "k8s.io/kubelet/pkg/apis/pluginregistration/v1"
)

// gadgetSpec has a hook that finds the container's root as NVIDIA's hooks do.
const gadgetSpec = `
cdiVersion: 0.7.0
kind: example.com/gadget
devices:
- name: g
  containerEdits:
    env: [GADGET=cdi]
    additionalGids: [44]
    deviceNodes: [{path: /dev/gadget, hostPath: /dev/full}]
    mounts: [{hostPath: /var/run/cdi/gadget.yaml, containerPath: /driver, options: [ro, nosuid, nodev, bind]}]
    hooks:
    - hookName: createContainer
      path: /bin/sh
      env: ["PATH=/usr/bin:/bin"]
      args:
      - sh
      - -ec
      - |
        bundle=$(sed 's/.*"bundle":"\([^"]*\)".*/\1/')
        root=$(sed 's/.*"root":{"path":"\([^"]*\)".*/\1/' $bundle/config.json)
        grep ^kind $root/driver >$root/hooked
`

type plugin struct {
	api.UnimplementedDevicePluginServer
	ids []string
}

func (p *plugin) GetDevicePluginOptions(context.Context, *api.Empty) (*api.DevicePluginOptions, error) {
	return &api.DevicePluginOptions{}, nil
}

func (p *plugin) ListAndWatch(_ *api.Empty, stream grpc.ServerStreamingServer[api.ListAndWatchResponse]) error {
	for ; ; time.Sleep(200 * time.Millisecond) {
		list := &api.ListAndWatchResponse{}
		for _, id := range p.ids {
			d := &api.Device{ID: id, Health: api.Healthy}
			if exists(api.DevicePluginPath + id) {
				d.Health = api.Unhealthy
			}
			list.Devices = append(list.Devices, d)
		}
		if err := stream.Send(list); err != nil {
			return err
		}
	}
}

func (p *plugin) Allocate(_ context.Context, r *api.AllocateRequest) (*api.AllocateResponse, error) {
	ids := r.ContainerRequests[0].DevicesIds
	response := &api.ContainerAllocateResponse{
		Envs:    map[string]string{"WIDGETS": strings.Join(ids, ","), "OWN": "plugin"},
		Devices: []*api.DeviceSpec{{HostPath: "/dev/full", ContainerPath: "/dev/widget", Permissions: "rw"}},
	}
	if ids[0] == "g" {
		response = &api.ContainerAllocateResponse{CdiDevices: []*api.CDIDevice{{Name: "example.com/gadget=g"}}}
	}
	return &api.AllocateResponse{ContainerResponses: []*api.ContainerAllocateResponse{response}}, nil
}

type registrar struct {
	registration.UnimplementedRegistrationServer
}

func (registrar) GetInfo(context.Context, *registration.InfoRequest) (*registration.PluginInfo, error) {
	return &registration.PluginInfo{Type: registration.DevicePlugin, Name: "example.com/gadget", SupportedVersions: []string{api.Version}}, nil
}

func (registrar) NotifyRegistrationStatus(_ context.Context, s *registration.RegistrationStatus) (*registration.RegistrationStatusResponse, error) {
	log.Print(s)
	return &registration.RegistrationStatusResponse{}, nil
}

func exists(path string) bool {
	_, err := os.Stat(path)
	return err == nil
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func serve(socket string, ids ...string) *grpc.Server {
	must(os.RemoveAll(socket))
	l, err := net.Listen("unix", socket)
	must(err)
	server := grpc.NewServer()
	api.RegisterDevicePluginServer(server, &plugin{ids: ids})
	registration.RegisterRegistrationServer(server, registrar{})
	go server.Serve(l)
	return server
}

func register() error {
	conn, err := grpc.NewClient("unix://"+api.KubeletSocket, grpc.WithTransportCredentials(insecure.NewCredentials()))
	must(err)
	defer conn.Close()
	_, err = api.NewRegistrationClient(conn).Register(context.Background(), &api.RegisterRequest{Version: api.Version, ResourceName: "example.com/widget", Endpoint: "widget.sock"})
	return err
}

func main() {
	must(os.WriteFile("/var/run/cdi/gadget.yaml", []byte(gadgetSpec), 0o644))
	serve("/var/lib/kubelet/plugins_registry/gadget.sock", "g")
	for ; ; time.Sleep(100 * time.Millisecond) {
		const socket = api.DevicePluginPath + "widget.sock"
		server := serve(socket, "a", "b")
		err := register()
		log.Print("registration: ", err)
		for err == nil && exists(socket) {
			time.Sleep(100 * time.Millisecond)
		}
		server.Stop()
	}
}
