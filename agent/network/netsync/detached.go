package netsync

import (
	"net/netip"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/network/pulse"
)

// DetachedObserver is a Syncer's observer for a simulated node, which has no kernel. It reports silent
// machines and avoids silent servers, but has no connections to steer.
type DetachedObserver struct{ observer *observer }

// NewDetachedObserver uses only NodeName, Servers and Heartbeat of cfg.
func NewDetachedObserver(cfg Config) DetachedObserver {
	return DetachedObserver{newObserver(&cfg, noSteering{}, noStandby{})}
}

// Watch returns what decides the probes. The caller sends them.
func (d DetachedObserver) Watch() *pulse.Watch { return d.observer.watch }

// SetNodes chooses whom to probe. others has the names of the other nodes by address.
func (d DetachedObserver) SetNodes(nodes []*corev1.Node, others map[netip.Addr]string) {
	d.observer.setNodes(nodes, others)
}

type noSteering struct{}

func (noSteering) setUnreachable(map[string]bool)       {}
func (noSteering) setSilentServers(map[netip.Addr]bool) {}

type noStandby struct{}

func (noStandby) watchedOwners() []string     { return nil }
func (noStandby) setSuspects(map[string]bool) {}
func (noStandby) setIsolated(bool)            {}
