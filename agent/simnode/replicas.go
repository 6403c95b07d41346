package simnode

import (
	"cmp"
	"context"
	"errors"
	"path/filepath"

	"github.com/shepherd-project/shepherd/agent/internal/loop"
	"github.com/shepherd-project/shepherd/agent/internal/podsync"
	"github.com/shepherd-project/shepherd/agent/internal/replicas"
	"github.com/shepherd-project/shepherd/agent/internal/replicas/drbd"
	"github.com/shepherd-project/shepherd/agent/internal/replicas/drbdsim"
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
		Kernel: filelessKernel{a.DRBD}, LocalPath: a.findSource,
		API: a.client.Volumes(), RunReflector: a.nodes.RunReflector, Addresses: a.nodes.IPsOf, Now: a.client.Clock().Now,
		NodeStatus: a.nodeStatus, Logger: a.Logger.Named("replicas"),
		UnstableInodes: true, // a simulated power cut writes the files anew
		Pods: replicas.Pods{
			Kill: a.Host.kill, Wake: pods.VolumeChanged, Unmount: func(uid, name string, names []string) error { return a.volumes.Revoke(uid, name, names) },
		},
	})
}

// errNoFiles ends a conversion's copy, because the simulated DRBD keeps no files.
var errNoFiles = errors.New("the files are not simulated")

// findSource has the checks and the duration of a conversion's copy.
func (a *agent) findSource(ctx context.Context, name string) (string, error) {
	source, err := a.client.Objects().Volume(ctx, name)
	if err != nil {
		return "", err
	}
	if _, err := a.volumes.FindUnused(ctx, source); err != nil {
		return "", err
	}
	loop.Sleep(ctx, transferTime)
	return "", cmp.Or(ctx.Err(), errNoFiles)
}

// filelessKernel takes errNoFiles for success.
type filelessKernel struct{ *DRBD }

func (k filelessKernel) CreateCopy(ctx context.Context, port uint16, dir string, c drbd.Content) error {
	if fill := c.Fill; fill != nil {
		c.Fill = func(root string) error {
			if err := fill(root); !errors.Is(err, errNoFiles) {
				return err
			}
			return nil
		}
	}
	return k.DRBD.CreateCopy(ctx, port, dir, c)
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
