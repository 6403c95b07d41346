package csidriver

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"time"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	registration "k8s.io/kubelet/pkg/apis/pluginregistration/v1"

	"github.com/shepherd-project/shepherd/scripts/sim/internal/flaky"
)

const nodeLatency = 50 * time.Millisecond

// Node is what the node plugins of one machine share.
type Node struct {
	Name    string
	Storage *Storage
	Gate    *flaky.Gate
	// Interrupted reports whether the agent may have recorded a call without making it, or has missed a
	// response. That is so after an exit, and after its disk was full.
	Interrupted func() bool
}

// Serve runs the node plugin of a driver. One socket serves the registration and the Node service.
func (n *Node) Serve(driver, kubeletDir string) error {
	socket := filepath.Join(kubeletDir, "plugins_registry", driver+".sock")
	if err := os.MkdirAll(filepath.Dir(socket), 0o750); err != nil {
		return err
	}
	if err := os.Remove(socket); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	listener, err := net.Listen("unix", socket)
	if err != nil {
		return err
	}
	p, server := &plugin{Node: n, driver: driver, inFlight: map[string]bool{}, accepted: map[string]bool{}}, grpc.NewServer()
	csi.RegisterNodeServer(server, p)
	registration.RegisterRegistrationServer(server, p)
	return server.Serve(listener)
}

type plugin struct {
	csi.UnimplementedNodeServer
	registration.UnimplementedRegistrationServer
	*Node
	driver   string
	inFlight map[string]bool // by volume
	accepted map[string]bool // the targets that the agent must take for published
}

func (p *plugin) GetInfo(context.Context, *registration.InfoRequest) (*registration.PluginInfo, error) {
	return &registration.PluginInfo{Type: registration.CSIPlugin, Name: p.driver, SupportedVersions: []string{"1.0.0"}}, nil
}

func (p *plugin) NotifyRegistrationStatus(_ context.Context, s *registration.RegistrationStatus) (*registration.RegistrationStatusResponse, error) {
	if !s.PluginRegistered {
		p.Storage.trace.Failf("workload", "%s rejects the driver %s: %s", p.Name, p.driver, s.Error)
	}
	return &registration.RegistrationStatusResponse{}, nil
}

func (p *plugin) NodeGetInfo(context.Context, *csi.NodeGetInfoRequest) (*csi.NodeGetInfoResponse, error) {
	return &csi.NodeGetInfoResponse{NodeId: p.Name}, nil
}

func (*plugin) NodeGetCapabilities(context.Context, *csi.NodeGetCapabilitiesRequest) (*csi.NodeGetCapabilitiesResponse, error) {
	stage := &csi.NodeServiceCapability_RPC{Type: csi.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME}
	return &csi.NodeGetCapabilitiesResponse{Capabilities: []*csi.NodeServiceCapability{{Type: &csi.NodeServiceCapability_Rpc{Rpc: stage}}}}, nil
}

// call runs one call for a volume at a time. After Aborted and Unavailable, the agent cannot know the outcome.
func (p *plugin) call(method, volume string, effect func() error) (err error) {
	defer func() { p.Storage.trace.Logf(p.Name, "CSI %s %s: %v", method, volume, err) }()
	if p.inFlight[volume] {
		return status.Error(codes.Aborted, "another call for the volume is in flight")
	}
	p.inFlight[volume] = true
	defer delete(p.inFlight, volume)
	if err = p.Gate.Call(nodeLatency, effect); errors.Is(err, flaky.ErrLost) {
		return status.Error(codes.Unavailable, err.Error())
	}
	return err
}

func (p *plugin) NodeStageVolume(_ context.Context, r *csi.NodeStageVolumeRequest) (*csi.NodeStageVolumeResponse, error) {
	return &csi.NodeStageVolumeResponse{}, p.call("stage", r.VolumeId, func() error {
		return p.mount("/dev/"+r.VolumeId, &mount{Pod: Pod{Node: p.Name}, volume: r.VolumeId, path: r.StagingTargetPath})
	})
}

// NodePublishVolume refuses all inline volumes.
func (p *plugin) NodePublishVolume(_ context.Context, r *csi.NodePublishVolumeRequest) (*csi.NodePublishVolumeResponse, error) {
	err := p.call("publish", r.VolumeId, func() error {
		if r.VolumeContext["csi.storage.k8s.io/ephemeral"] == "true" {
			p.Storage.trace.Count("CSI volumes refused")
			return status.Error(codes.InvalidArgument, "the volume's attributes are invalid")
		}
		staged := p.Storage.mountAt(p.Name, r.StagingTargetPath)
		if staged == nil {
			return status.Error(codes.FailedPrecondition, "the volume is not staged")
		}
		if err := os.Mkdir(r.TargetPath, 0o750); err != nil && !errors.Is(err, fs.ErrExist) {
			return err
		}
		return p.mount(staged.path, &mount{Pod: Pod{p.Name, r.VolumeContext["csi.storage.k8s.io/pod.uid"]}, volume: r.VolumeId, path: r.TargetPath, cutOff: staged.cutOff})
	})
	if code := status.Code(err); code == codes.OK || code == codes.Aborted || code == codes.Unavailable {
		p.accepted[r.TargetPath] = true
	}
	return &csi.NodePublishVolumeResponse{}, err
}

// NodeUnpublishVolume checks that there is something to undo. A real driver may refuse the call
// otherwise, and the pod would stay Terminating.
func (p *plugin) NodeUnpublishVolume(_ context.Context, r *csi.NodeUnpublishVolumeRequest) (*csi.NodeUnpublishVolumeResponse, error) {
	if !p.accepted[r.TargetPath] && !p.Interrupted() {
		p.Storage.trace.Failf("unpublish", "%s unpublishes %s, which the driver has never accepted", p.Name, r.TargetPath)
	}
	return &csi.NodeUnpublishVolumeResponse{}, p.call("unpublish", r.VolumeId, func() error { return p.unmount(r.TargetPath) })
}

func (p *plugin) NodeUnstageVolume(_ context.Context, r *csi.NodeUnstageVolumeRequest) (*csi.NodeUnstageVolumeResponse, error) {
	return &csi.NodeUnstageVolumeResponse{}, p.call("unstage", r.VolumeId, func() error {
		if m := p.Storage.find(func(m *mount) bool { return m.Node == p.Name && m.volume == r.VolumeId && m.UID != "" }); m != nil {
			p.Storage.violate("%s is unstaged on %s while it is published for pod %s", r.VolumeId, p.Name, m.UID)
		}
		return p.unmount(r.StagingTargetPath)
	})
}

func (p *plugin) mount(source string, m *mount) error {
	if p.Storage.mountAt(p.Name, m.path) != nil {
		return nil
	}
	if err := p.Storage.mount(m); err != nil {
		return err
	}
	return unix.Mount(source, m.path, "", unix.MS_BIND, "")
}

func (p *plugin) unmount(path string) error {
	m := p.Storage.mountAt(p.Name, path)
	if m == nil {
		return nil
	}
	p.Storage.unmount(m)
	return unix.Unmount(path, 0)
}
