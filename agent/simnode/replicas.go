package simnode

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"
	"strings"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/internal/podsync"
	"github.com/shepherd-project/shepherd/agent/volume/replicas"
	"github.com/shepherd-project/shepherd/agent/volume/replicas/drbd"
	"github.com/shepherd-project/shepherd/agent/volume/replicas/drbdsim"
)

// DRBD is the simulated one of a machine, and DRBDNetwork that of all machines.
type (
	DRBD        = drbdsim.Machine
	DRBDNetwork = drbdsim.Network
)

// DRBDTick is the time between two steps of a DRBDNetwork.
const DRBDTick = drbdsim.Tick

func (a *agent) openReplicas(pods *podsync.Registry) (*replicas.Manager, error) {
	return replicas.New(context.Background(), replicas.Config{
		NodeName: a.NodeName, DataDir: filepath.Join(a.DataDir, "replicated-volumes"), RunDir: filepath.Join(a.RunDir, "replicated-volumes"),
		Kernel: filelessKernel{a.DRBD, a.on}, LocalPath: a.findSource,
		API: a.client.Volumes(), RunReflector: a.nodes.RunReflector, Addresses: a.nodes.IPsOf, Now: a.client.Clock().Now,
		NodeStatus: a.nodeStatus, Logger: a.Logger.Named("replicas"),
		UnstableInodes: true, // a simulated power cut writes the files anew
		Pods: replicas.Pods{
			Kill: a.Host.kill, Wake: pods.VolumeChanged, Unmount: func(uid, name string, names []string) error { return a.volumes.Revoke(uid, name, names) },
		},
	})
}

// noFilesError ends a conversion's copy, because the simulated DRBD keeps no files.
type noFilesError struct{ source string }

func (noFilesError) Error() string { return "the files are not simulated" }

// Replicator is a Storage that keeps the files of replicated volumes.
type Replicator interface {
	// Replicate gives a replicated volume the files in a directory.
	Replicate(dir, volume string)
}

// findSource has the checks and the duration of a conversion's copy.
func (a *agent) findSource(ctx context.Context, name string) (string, error) {
	source, err := a.client.Objects().Volume(ctx, name)
	if err != nil {
		return "", err
	}
	dir, err := a.volumes.Local().FindUnused(ctx, source)
	if err != nil {
		return "", err
	}
	loop.Sleep(ctx, transferTime)
	return "", cmp.Or[error](ctx.Err(), noFilesError{dir})
}

// filelessKernel takes a noFilesError for success. on may be nil.
type filelessKernel struct {
	*DRBD
	on *Machine
}

func (k filelessKernel) CreateCopy(ctx context.Context, port uint16, dir string, c drbd.Content) error {
	if fill := c.Fill; fill != nil {
		c.Fill = func(root string) error {
			err := fill(root)
			skipped, isSkipped := errors.AsType[noFilesError](err)
			if !isSkipped {
				return err
			}
			if replicator := k.replicator(); replicator != nil {
				replicator.Replicate(skipped.source, strings.TrimPrefix(filepath.Base(dir), ".partial-"))
			}
			return nil
		}
	}
	return k.DRBD.CreateCopy(ctx, port, dir, c)
}

func (k filelessKernel) replicator() Replicator {
	if k.on == nil || k.on.storage.Load() == nil {
		return nil
	}
	replicator, _ := (*k.on.storage.Load()).(Replicator)
	return replicator
}

// kill is runtime.Runtime.KillPod.
func (h *Host) kill(_ context.Context, uid string) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if p := h.pods[uid]; p != nil {
		for i := range p.Containers {
			h.exit(&p.Containers[i], 137)
		}
		p.Alive = false
		loop.Kick(h.changed)
	}
	return nil
}

// Process returns a function that reports whether the pod's present container still runs.
func (h *Host) Process(uid string) (alive func() bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	p := h.pods[uid]
	return func() bool {
		h.mu.Lock()
		defer h.mu.Unlock()
		return p != nil && h.pods[uid] == p && p.isRunning()
	}
}
