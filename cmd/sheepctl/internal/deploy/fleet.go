package deploy

import (
	"slices"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

// fleet is the machines of a command, as they were inspected.
type fleet []*host

// first is the server that creates the cluster, or says which cluster is meant.
func (f fleet) first() *service { return f[0].services[layout.Server] }

// services lists those that match, servers first.
func (f fleet) services(match func(*service) bool) (list []*service) {
	for _, role := range layout.Roles {
		for _, h := range f {
			if s := h.services[role]; match(s) {
				list = append(list, s)
			}
		}
	}
	return list
}

// members lists the services of a role that have joined.
func (f fleet) members(role layout.Role) []*service {
	return f.services(func(s *service) bool { return s.role == role && s.member() })
}

// hasAgent reports whether the agent of a node is on one of the machines.
func (f fleet) hasAgent(node string) bool {
	return slices.ContainsFunc(f.members(layout.Agent), func(s *service) bool { return s.name() == node })
}

func (r *run) first() *service { return r.hosts.first() }

func (r *run) services(match func(*service) bool) []*service { return r.hosts.services(match) }
