package agent

import (
	"context"
	"sync/atomic"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/host/disks"
	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/agent/internal/diskowner"
	"github.com/shepherd-project/shepherd/agent/volume/deletedvolumes"
)

// ownerSlot is the disks.Owner of the parts that exist before the components. Until those do, nothing gives way.
type ownerSlot struct {
	owner atomic.Pointer[diskowner.Owner]
}

func (s *ownerSlot) current() disks.Owner {
	if o := s.owner.Load(); o != nil {
		return o
	}
	return disks.Unowned{}
}

func (s *ownerSlot) Ask(ctx context.Context, dir string, r diskspace.Request) error {
	return s.current().Ask(ctx, dir, r)
}

func (s *ownerSlot) Reclaimable(ctx context.Context, dir string) tree.Usage {
	return s.current().Reclaimable(ctx, dir)
}

// wireDiskOwner comes after the components that have the disks' users and kept data.
func (c *components) wireDiskOwner(volumesChanged <-chan struct{}) {
	cfg, logger := &c.cfg, c.logger.Named("disk")
	volumes := func(dir string, all func() []*corev1.PersistentVolume) diskowner.Store {
		return diskowner.Volumes(deletedvolumes.Config{
			NodeName: cfg.NodeName, Dir: dir, Volumes: all, Delete: c.client.Objects().EraseForSpace,
			Event: c.events.Object, Now: c.client.Clock().Now, Logger: logger,
		})
	}
	images := diskowner.Images(diskowner.ImagesConfig{
		NodeName: cfg.NodeName, Dir: cfg.imageStore().Dir, Images: c.images, BoundPods: c.podStore.Snapshot, LayersInUse: c.layersInUse,
		Event: c.events.Object, NodeStatus: c.nodeStatus, Logger: logger,
	})
	c.diskOwner = diskowner.New(diskowner.Config{
		Dirs: []string{cfg.DataDir, cfg.localVolumeDir(), cfg.imageStore().Dir, cfg.replicaDir()}, Measure: disks.Measure, Same: disks.Same,
		Stores: []diskowner.Store{
			volumes(cfg.localVolumeDir(), c.localVolumes.All), volumes(cfg.replicaDir(), c.replicas.All),
			images, diskowner.Logs(cfg.DataDir, c.deletedPods),
		},
		Changed: volumesChanged, Images: cfg.Images.policy(), Users: c.eviction.DiskUsers, Report: c.eviction.ReportDisk,
		HasServer: func() bool { return c.runtime.Reserved().Server },
		IsStaging: c.volumeTasks.IsStaging, StagingDir: cfg.localVolumeDir(), Logger: logger,
	})
	c.disks.owner.Store(c.diskOwner)
}
