package rebalance

import (
	"maps"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/nodeutil"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
)

// stableNodes has the nodes that are Ready, reachable and not cordoned, by name.
type stableNodes map[string]*nodeRecord

type nodeRecord struct {
	version nodeVersion
	// since and seen are the times of the first and the latest pass that found this version. They count
	// from the start of the term, so no step of the clock moves them.
	since, seen time.Duration
}

// nodeVersion changes with every disturbance of a node, also with one between two passes.
type nodeVersion struct {
	uid        types.UID
	generation int64 // of its taints and its cordon
	arrived    int64
}

func (s stableNodes) observe(w *plan.World, nodes []*corev1.Node) {
	now := w.Now.Sub(w.TermStart)
	for _, node := range nodes {
		if wire.HealthOf(node) != wire.NodeHealthy || node.Spec.Unschedulable {
			delete(s, node.Name)
			continue
		}
		version := nodeVersion{node.UID, node.Generation, arrivedAt(node).Unix()}
		if record := s[node.Name]; record == nil || record.version != version {
			s[node.Name] = &nodeRecord{version: version, since: now}
		}
		s[node.Name].seen = now
	}
	maps.DeleteFunc(s, func(_ string, record *nodeRecord) bool { return record.seen != now })
}

// has reports whether a node has been undisturbed for the rebalance delay.
func (s stableNodes) has(w *plan.World, name string) bool {
	record := s[name]
	return record != nil && record.seen-record.since >= w.Config.RebalanceDelay
}

// arrivedAt is when a node joined or last returned.
func arrivedAt(node *corev1.Node) time.Time {
	at := node.CreationTimestamp.Time
	if returned := nodeutil.ReturnedAt(node); returned.After(at) {
		at = returned
	}
	for i := range node.Status.Conditions {
		if c := &node.Status.Conditions[i]; c.Type == corev1.NodeReady && c.LastTransitionTime.After(at) {
			at = c.LastTransitionTime.Time
		}
	}
	return at
}
