package runtime

import (
	"errors"

	"github.com/shepherd-project/shepherd/agent/runtime/cgroup"
	"github.com/shepherd-project/shepherd/agent/runtime/shim"
)

// A leased pod ends when the kernel kills its shim, and the shim and the pause process have exited.
// That takes CPU time. Before Linux 6.18 they can wait seconds for it under a limit that busy
// containers exhaust, and the leader allows 5 s before it starts a second copy. So such a pod has
// its CPU limit on a cgroup around its containers only.

var errThrottlesLease = errors.New("a fenced pod that started without a pod-level CPU limit cannot get one; replace the pod")

// nests reports whether a new pod needs that cgroup.
func (c *PodConfig) nests() bool { return c.Lease > 0 && c.Resources.CPULimit > 0 }

// group holds everything of the pod.
func (p *pod) group() cgroup.Group {
	g := p.root.Child(groupPrefix + p.uid())
	if !p.record.HugeTLB {
		delete(g.V1, cgroup.HugeTLB)
	}
	return g
}

// containersGroup is the parent of the containers' cgroups.
func (p *pod) containersGroup() cgroup.Group {
	if p.record.Nested {
		return p.group().Child(nestedGroup)
	}
	return p.group()
}

func (p *pod) attemptGroup(container string, attempt int) cgroup.Group {
	return p.containersGroup().Child(groupName(container, attempt))
}

// groupLimits is a cgroup and the limits that it should have.
type groupLimits struct {
	group  cgroup.Group
	limits Resources
}

// limitsByGroup spreads the pod's limits over its cgroups, the outer one first.
func (p *pod) limitsByGroup(limits Resources) []groupLimits {
	if limits.MemoryLimit > 0 {
		limits.MemoryLimit += shimMemory
	}
	if !p.record.Nested {
		return []groupLimits{{p.group(), limits}}
	}
	inner := Resources{CPULimit: limits.CPULimit}
	limits.CPULimit = 0
	return []groupLimits{{p.group(), limits}, {p.containersGroup(), inner}}
}

// ContainerGroups returns the cgroups of a pod's running containers. They do not hold the shim, so
// freezing them stops neither its logs nor its lease.
func (r *Runtime) ContainerGroups(podUID string) (groups []cgroup.Group, err error) {
	p, err := r.get(podUID)
	if err != nil {
		return nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for name, c := range p.containers {
		if c.State == shim.Running {
			groups = append(groups, p.attemptGroup(name, c.Attempt))
		}
	}
	return groups, nil
}
