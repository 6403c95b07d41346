package nodeloss

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"
)

// Shortage is a node whose pods would not all fit on the others.
type Shortage struct {
	Node      string
	Pods      int      // that would stay Pending
	Workloads []string // of those
	// Requests are their sums, of the resources that other nodes lack. It is empty if no
	// other node is available at all.
	Requests corev1.ResourceList
}

// Capacity tries the loss of each node, until it has found limit shortages. It places the node's
// pods by first-fit decreasing. pinned counts the pods that it leaves out, because their own
// constraints allow no other node.
func (c *Cluster) Capacity(limit int) (shortages []Shortage, pinned int) {
	for _, lost := range c.nodes {
		pods := slices.DeleteFunc(slices.Clone(lost.pods), func(p *pod) bool { return !p.movable(lost) && !p.absent })
		pinned += len(lost.pods) - len(pods)
		if len(shortages) < limit {
			if s := replace(lost, pods); s.Pods > 0 {
				shortages = append(shortages, s)
			}
		}
	}
	return shortages, pinned
}

// replace leaves all nodes as they were.
func replace(lost *node, pods []*pod) Shortage {
	slices.SortStableFunc(pods, func(a, b *pod) int {
		return cmp.Or(len(a.eligible)-len(b.eligible), cmp.Compare(b.size, a.size))
	})
	s, lacking := Shortage{Node: lost.Name}, amounts{}
	for _, p := range pods {
		if i := slices.IndexFunc(p.eligible, func(n *node) bool { return n != lost && n.fits(p) }); i >= 0 {
			p.eligible[i].free.add(p.requests, -1)
			defer p.eligible[i].free.add(p.requests, 1)
			continue
		}
		s.Pods++
		s.Workloads = append(s.Workloads, p.workload.String())
		for name, amount := range p.requests {
			if slices.ContainsFunc(p.eligible, func(n *node) bool { return n != lost && n.lacks(p, name) }) {
				lacking[name] += amount
			}
		}
	}
	s.Requests = lacking.list()
	slices.Sort(s.Workloads)
	s.Workloads = slices.Compact(s.Workloads)
	return s
}

// share is the larger of the pod's shares of a node's CPU and memory.
func (p *pod) share(n *node) float64 {
	all := n.Status.Allocatable
	return max(float64(p.requests[corev1.ResourceCPU])/float64(all.Cpu().MilliValue()+1), float64(p.requests[corev1.ResourceMemory])/float64(all.Memory().Value()+1))
}

func (n *node) lacks(p *pod, name corev1.ResourceName) bool {
	return p.requests[name] > 0 && p.requests[name] > n.free[name]
}

func (n *node) fits(p *pod) bool {
	for name := range p.requests {
		if n.lacks(p, name) {
			return false
		}
	}
	return true
}
