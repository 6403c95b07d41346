package nodeloss

import (
	"maps"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
)

// replicas are the pods of one workload.
type replicas struct {
	node   *node // of the first one
	spread bool  // another node has one too
	// byOwner counts the pods of each ReplicaSet: the two pods of a rollout are not two replicas.
	byOwner  map[string]int
	last     *pod
	lastNode *node
}

func (c *Cluster) countReplica(p *pod, n *node, owner string) {
	r := c.replicas[p.workload]
	if r == nil {
		r = &replicas{node: n, byOwner: map[string]int{}}
		c.replicas[p.workload] = r
	}
	r.byOwner[owner]++
	r.spread, r.last, r.lastNode = r.spread || n != r.node, p, n
}

// Concentration is a workload whose replicas are all on one node.
type Concentration struct {
	Workload Workload
	Node     string
	Replicas int
	// Pod is one of them, and Movable says whether another node would take it.
	Pod     string
	Movable bool
	// Keep says what the deletion of that pod would cost, or is "".
	Keep string
	// OnlyScratch says that this is only data that ends with the pod anyway, as in an emptyDir.
	OnlyScratch bool
}

// Spread returns the workloads that have several replicas on one node and none elsewhere, and
// counts those that are on several nodes and those with a single replica.
func (c *Cluster) Spread() (concentrated []Concentration, spread, single int) {
	for workload, r := range c.replicas {
		count := 0
		for _, n := range r.byOwner {
			count = max(count, n)
		}
		switch {
		case count == 1 && (!r.spread || len(r.byOwner) > 1):
			single++
		case r.spread:
			spread++
		default:
			concentrated = append(concentrated, Concentration{
				Workload: workload, Node: r.node.Name, Replicas: count,
				Pod: r.last.name, Movable: r.last.movable(r.node), Keep: r.last.ties.Keep, OnlyScratch: r.last.keepsOnlyScratch(),
			})
		}
	}
	slices.SortFunc(concentrated, func(a, b Concentration) int { return strings.Compare(a.Workload.String(), b.Workload.String()) })
	return concentrated, spread, single
}

// keepsOnlyScratch reports whether a pod would be free to move without its emptyDir and ephemeral volumes.
func (p *pod) keepsOnlyScratch() bool {
	without := *p.object
	without.Spec.Volumes = slices.DeleteFunc(slices.Clone(without.Spec.Volumes), func(v corev1.Volume) bool {
		return v.EmptyDir != nil || v.Ephemeral != nil
	})
	return p.ties.Keep != "" && resource.OwnTies(&without).Keep == ""
}

// HostPath is a directory that a workload would leave behind on a lost node.
type HostPath struct {
	Workload   Workload
	Node, Path string
}

// HostPaths returns one HostPath for each workload that has one, and whose next pod may start on another node.
func (c *Cluster) HostPaths() (paths []HostPath) {
	for workload, r := range c.replicas {
		if p := r.last; p.ties.HostPath != "" && p.movable(r.lastNode) && !r.followsData(workload) {
			paths = append(paths, HostPath{workload, r.lastNode.Name, p.ties.HostPath})
		}
	}
	slices.SortFunc(paths, func(a, b HostPath) int { return strings.Compare(a.Workload.String(), b.Workload.String()) })
	return paths
}

// followsData reports whether the scheduler keeps the workload's pods with their hostPath; see resource.DataNodes.
func (r *replicas) followsData(w Workload) bool {
	if r.last.ties.Stay == "" {
		return false
	}
	switch w.Kind {
	case "StatefulSet":
		return true
	case "Deployment", "ReplicaSet", "ReplicationController":
		return slices.Max(slices.Collect(maps.Values(r.byOwner))) == 1
	}
	return false
}
