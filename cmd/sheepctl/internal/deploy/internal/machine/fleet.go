package machine

import (
	"errors"
	"slices"

	"golang.org/x/sync/errgroup"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/dialogue"
)

// Fleet is the machines of a command, as they were inspected.
type Fleet []*Host

// First is the server that creates the cluster, or says which cluster is meant.
func (f Fleet) First() *Service { return f[0].Services[layout.Server] }

// Services lists those that match, servers first.
func (f Fleet) Services(match func(*Service) bool) (list []*Service) {
	for _, role := range layout.Roles {
		for _, h := range f {
			if s := h.Services[role]; match(s) {
				list = append(list, s)
			}
		}
	}
	return list
}

// Members lists the services of a role that have joined.
func (f Fleet) Members(role layout.Role) []*Service {
	return f.Services(func(s *Service) bool { return s.Role == role && s.Member() })
}

// HasAgent reports whether the agent of a node is on one of the machines.
func (f Fleet) HasAgent(node string) bool {
	return slices.ContainsFunc(f.Members(layout.Agent), func(s *Service) bool { return s.Name() == node })
}

func Listed(s *Service) bool { return s.Host.Wanted[s.Role] != nil }

func Missing(s *Service) bool { return Listed(s) && !s.Member() }

func HostsOf(services []*Service) (hosts []*Host) {
	for _, s := range services {
		if !slices.Contains(hosts, s.Host) {
			hosts = append(hosts, s.Host)
		}
	}
	return hosts
}

func Labels(hosts []*Host) []string {
	return dialogue.Collect(hosts, func(h *Host) (string, bool) { return h.Label, true })
}

const parallelHosts = 8 // below sshd's MaxStartups, for jump hosts

// Each works in parallel and reports all failures, so that one run shows everything to repair.
func Each[T any](items []T, work func(T) error) error {
	_, err := Map(items, func(item T) (struct{}, error) { return struct{}{}, work(item) })
	return err
}

// Map is Each for work with a result. The results are in the order of the items.
func Map[T, Result any](items []T, work func(T) (Result, error)) ([]Result, error) {
	results := make([]Result, len(items))
	errs := make([]error, len(items))
	var group errgroup.Group
	group.SetLimit(parallelHosts)
	for i, item := range items {
		group.Go(func() error {
			results[i], errs[i] = work(item)
			return nil
		})
	}
	_ = group.Wait() // errs has the errors
	return results, errors.Join(errs...)
}

// Agents returns those on the listed machines.
func (f Fleet) Agents() []*Service {
	return f.Services(func(s *Service) bool { return s.Role == layout.Agent && (Listed(s) || s.Member()) })
}

// AgentOf returns nil unless a node's machine is listed.
func (f Fleet) AgentOf(node string) *Service {
	all := f.Agents()
	if i := slices.IndexFunc(all, func(s *Service) bool { return s.Name() == node && s.Host.Err == nil }); i >= 0 {
		return all[i]
	}
	return nil
}
