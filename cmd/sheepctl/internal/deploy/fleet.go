package deploy

import (
	"errors"
	"slices"

	"golang.org/x/sync/errgroup"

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

func listed(s *service) bool { return s.host.wanted[s.role] != nil }

func missing(s *service) bool { return listed(s) && !s.member() }

func hostsOf(services []*service) (hosts []*host) {
	for _, s := range services {
		if !slices.Contains(hosts, s.host) {
			hosts = append(hosts, s.host)
		}
	}
	return hosts
}

func labels(hosts []*host) []string {
	return collect(hosts, func(h *host) (string, bool) { return h.label, true })
}

const parallelHosts = 8 // below sshd's MaxStartups, for jump hosts

// each works in parallel and reports all failures, so that one run shows everything to repair.
func each[T any](items []T, work func(T) error) error {
	errs := make([]error, len(items))
	var group errgroup.Group
	group.SetLimit(parallelHosts)
	for i, item := range items {
		group.Go(func() error {
			errs[i] = work(item)
			return nil
		})
	}
	return errors.Join(group.Wait(), errors.Join(errs...))
}

// agents returns those on the listed machines.
func (f fleet) agents() []*service {
	return f.services(func(s *service) bool { return s.role == layout.Agent && (listed(s) || s.member()) })
}

// agentOf returns nil unless a node's machine is listed.
func (f fleet) agentOf(node string) *service {
	all := f.agents()
	if i := slices.IndexFunc(all, func(s *service) bool { return s.name() == node && s.host.err == nil }); i >= 0 {
		return all[i]
	}
	return nil
}
