package main

import (
	"context"
	"errors"
	"os"
	"sync"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/shepherd-project/shepherd/scripts/internal/cloud"
)

// hostRoot is the directory in which the pod has the host's /dev.
const hostRoot = "/host"

// nodeServer is the CSI Node service. Like most drivers, it completes a call whose caller has gone.
type nodeServer struct {
	csi.UnimplementedNodeServer
	cloud                cloud.Client
	name, zone, password string
	limit                int64
	inFlight             sync.Map // by volume ID and path
}

func (n *nodeServer) do(call cloud.Call, part func(cloud.Attachment) error) error {
	if call.Volume == "" || call.Path == "" {
		return status.Error(codes.InvalidArgument, "the volume ID or the path is missing")
	}
	if call.Method != cloud.Stats {
		key := [2]string{call.Volume, call.Path}
		if _, busy := n.inFlight.LoadOrStore(key, true); busy {
			return status.Errorf(codes.Aborted, "another call for volume %s is in flight", call.Volume)
		}
		defer n.inFlight.Delete(key)
	}
	call.Node = n.name
	if err := n.cloud.Do(call, part); err != nil {
		return status.Error(codes.Internal, err.Error())
	}
	return nil
}

// authenticate wants a key for each use, so that one call's secret does not pass for another's.
func (n *nodeServer) authenticate(secrets map[string]string, key string) error {
	if secrets[key] != n.password {
		return status.Errorf(codes.Unauthenticated, "wrong %s password", key)
	}
	return nil
}

func (n *nodeServer) NodeGetInfo(context.Context, *csi.NodeGetInfoRequest) (*csi.NodeGetInfoResponse, error) {
	return &csi.NodeGetInfoResponse{NodeId: nodeIDPrefix + n.name, MaxVolumesPerNode: n.limit,
		AccessibleTopology: &csi.Topology{Segments: map[string]string{n.cloud.Driver + "/zone": n.zone}}}, nil
}

func (n *nodeServer) NodeGetCapabilities(context.Context, *csi.NodeGetCapabilitiesRequest) (*csi.NodeGetCapabilitiesResponse, error) {
	r := &csi.NodeGetCapabilitiesResponse{}
	for _, rpc := range []csi.NodeServiceCapability_RPC_Type{
		csi.NodeServiceCapability_RPC_STAGE_UNSTAGE_VOLUME, csi.NodeServiceCapability_RPC_GET_VOLUME_STATS, csi.NodeServiceCapability_RPC_EXPAND_VOLUME,
	} {
		r.Capabilities = append(r.Capabilities, &csi.NodeServiceCapability{Type: &csi.NodeServiceCapability_Rpc{Rpc: &csi.NodeServiceCapability_RPC{Type: rpc}}})
	}
	return r, nil
}

func (n *nodeServer) NodeStageVolume(_ context.Context, r *csi.NodeStageVolumeRequest) (*csi.NodeStageVolumeResponse, error) {
	if err := n.authenticate(r.Secrets, "stage"); err != nil {
		return nil, err
	}
	call := cloud.Call{Method: cloud.Stage, Volume: r.VolumeId, Path: r.StagingTargetPath, Serial: r.PublishContext["serial"]}
	return &csi.NodeStageVolumeResponse{}, n.do(call, func(a cloud.Attachment) error {
		if r.VolumeCapability.GetBlock() != nil {
			return nil
		}
		fs := r.VolumeCapability.GetMount()
		return mount(hostRoot+a.Device, call.Path, fs.GetFsType(), 0, fs.GetMountFlags()...)
	})
}

func (n *nodeServer) NodeUnstageVolume(_ context.Context, r *csi.NodeUnstageVolumeRequest) (*csi.NodeUnstageVolumeResponse, error) {
	call := cloud.Call{Method: cloud.Unstage, Volume: r.VolumeId, Path: r.StagingTargetPath}
	return &csi.NodeUnstageVolumeResponse{}, n.do(call, func(cloud.Attachment) error { return unmount(call.Path) })
}

func (n *nodeServer) NodePublishVolume(_ context.Context, r *csi.NodePublishVolumeRequest) (*csi.NodePublishVolumeResponse, error) {
	if err := n.authenticate(r.Secrets, "publish"); err != nil {
		return nil, err
	}
	call := cloud.Call{Method: cloud.Publish, Volume: r.VolumeId, Path: r.TargetPath, Serial: r.PublishContext["serial"],
		Inline: r.VolumeContext["csi.storage.k8s.io/ephemeral"] == "true"}
	return &csi.NodePublishVolumeResponse{}, n.do(call, func(a cloud.Attachment) error {
		if r.VolumeCapability.GetBlock() != nil {
			return publishDevice(hostRoot+a.Device, call.Path)
		}
		// The specification has the caller create the parent directory.
		if err := os.Mkdir(call.Path, 0o750); err != nil && !errors.Is(err, os.ErrExist) {
			return err
		}
		if call.Inline {
			return publishInline(call.Path, r.VolumeContext)
		}
		return publishStaged(r.StagingTargetPath, call.Path, r.Readonly)
	})
}

func (n *nodeServer) NodeUnpublishVolume(_ context.Context, r *csi.NodeUnpublishVolumeRequest) (*csi.NodeUnpublishVolumeResponse, error) {
	call := cloud.Call{Method: cloud.Unpublish, Volume: r.VolumeId, Path: r.TargetPath}
	return &csi.NodeUnpublishVolumeResponse{}, n.do(call, func(cloud.Attachment) error {
		return errors.Join(unmount(call.Path), removeIfExists(call.Path))
	})
}

func (n *nodeServer) NodeExpandVolume(_ context.Context, r *csi.NodeExpandVolumeRequest) (*csi.NodeExpandVolumeResponse, error) {
	if err := n.authenticate(r.Secrets, "expand"); err != nil {
		return nil, err
	}
	call := cloud.Call{Method: cloud.NodeExpand, Volume: r.VolumeId, Path: r.VolumePath, Size: r.CapacityRange.GetRequiredBytes()}
	return &csi.NodeExpandVolumeResponse{CapacityBytes: call.Size}, n.do(call, func(a cloud.Attachment) error {
		return expand(hostRoot+a.Device, call.Path, call.Size)
	})
}

func (n *nodeServer) NodeGetVolumeStats(_ context.Context, r *csi.NodeGetVolumeStatsRequest) (*csi.NodeGetVolumeStatsResponse, error) {
	stats := &csi.NodeGetVolumeStatsResponse{}
	return stats, n.do(cloud.Call{Method: cloud.Stats, Volume: r.VolumeId, Path: r.VolumePath}, func(cloud.Attachment) error {
		if info, err := os.Stat(r.VolumePath); err != nil || !info.IsDir() {
			return err // a raw device has no usage
		}
		var fs unix.Statfs_t
		if err := unix.Statfs(r.VolumePath, &fs); err != nil {
			return err
		}
		bytes := func(blocks uint64) int64 { return int64(blocks) * int64(fs.Bsize) }
		stats.Usage = []*csi.VolumeUsage{
			{Unit: csi.VolumeUsage_BYTES, Total: bytes(fs.Blocks), Available: bytes(fs.Bavail), Used: bytes(fs.Blocks - fs.Bfree)},
			{Unit: csi.VolumeUsage_INODES, Total: int64(fs.Files), Available: int64(fs.Ffree), Used: int64(fs.Files - fs.Ffree)},
		}
		return nil
	})
}
