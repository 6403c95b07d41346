package simnode

import (
	"context"
	"path/filepath"

	"github.com/shepherd-project/shepherd/agent/internal/loop"
	"github.com/shepherd-project/shepherd/agent/internal/podsync"
	"github.com/shepherd-project/shepherd/agent/internal/replicas"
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
		Kernel: a.DRBD, API: a.client.Volumes(), RunReflector: a.nodes.RunReflector, Addresses: a.nodes.IPsOf, Now: a.client.Clock().Now,
		NodeStatus: a.nodeStatus, Logger: a.Logger.Named("replicas"),
		UnstableInodes: true, // a simulated power cut writes the files anew
		Pods: replicas.Pods{
			Kill: a.Host.kill, Wake: pods.VolumeChanged, Unmount: func(uid, name string, names []string) error { return a.volumes.Revoke(uid, name, names) },
		},
	})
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
