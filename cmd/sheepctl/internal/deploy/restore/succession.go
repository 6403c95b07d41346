package restore

import (
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"sync"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/internal/setting"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/objects"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/transfer"
)

// isListed reports whether a listed machine still is this one.
func (t *restore) isListed(m *oldMachine) bool {
	return len(t.Services(func(s *machine.Service) bool {
		if m.Worker {
			return s.Role == layout.Agent && s.Member() && s.Name() == m.Name
		}
		return s.Role == layout.Server && s.Member() && s.Name() == m.Name
	})) > 0
}

// findLost returns the old machines that are neither listed nor respond at their agents' health port.
func (t *restore) findLost(ctx context.Context) ([]*oldMachine, error) {
	if t.Rehearse {
		return slices.Clone(t.machines), nil
	}
	absent := slices.DeleteFunc(slices.Clone(t.machines), t.isListed)
	first, running := t.First().Host, sync.Map{}
	err := machine.Each(absent, func(m *oldMachine) error {
		if !m.Worker || objects.InternalIP(*m.node) == "" || slices.ContainsFunc(t.Hosts, func(h *machine.Host) bool { return slices.Contains(m.Addresses, h.Address) }) {
			return nil
		}
		port := setting.Value(m.settings[layout.Agent], "health-port")
		runs, err := first.Reaches(ctx, net.JoinHostPort(objects.InternalIP(*m.node), port))
		if runs {
			running.Store(m, true)
		}
		return err
	})
	return slices.DeleteFunc(absent, func(m *oldMachine) bool {
		_, runs := running.Load(m)
		return runs
	}), err
}

// pair chooses the predecessors, the roles and the heirs.
func (t *restore) pair(ctx context.Context) (err error) {
	t.decided = decisions{Rehearses: t.Rehearse, Origin: t.Origin, Epoch: t.backup.Header.Epoch}
	var lost []*oldMachine
	if slices.ContainsFunc(t.Hosts, isNew) {
		if lost, err = t.findLost(ctx); err != nil {
			return err
		}
	}
	allLost := len(lost) == len(t.machines)
	t.decided.SameRoles = allLost && canTakeRoles(t.Hosts, lost)
	if !t.decided.SameRoles {
		t.chooseRoles()
	}
	t.decided.Predecessors = choosePredecessors(t.Hosts, lost, t.decided.SameRoles)
	if t.decided.SameRoles {
		t.chooseRoles()
	}
	t.decided.Heirs = t.chooseHeirs(t.Hosts, lost, allLost)
	return nil
}

// takeRoles gives each machine the roles of its predecessor, and puts a server first.
func (t *restore) takeRoles() {
	for _, h := range t.Hosts {
		m := t.predecessor(h)
		if m != nil && !m.Server {
			delete(h.Wanted, layout.Server)
		}
		if m != nil && !m.Worker {
			delete(h.Wanted, layout.Agent)
		}
	}
	if !machine.Listed(t.First()) {
		t.PutFirst(t.Services(machine.Listed)[0].Host)
	}
}

// follow applies the decisions to the machines that have not joined yet.
func (t *restore) follow(ctx context.Context) error {
	for _, s := range t.Services(func(s *machine.Service) bool { return machine.Missing(s) && !s.Existed() }) {
		m := t.predecessor(s.Host)
		sameAddress := m != nil && slices.Contains(m.Addresses, s.Host.Address)
		if s.Role == layout.Server && (m == nil || m.settings[s.Role] == nil) { // any old server knows the cluster's settings
			m, sameAddress = nil, false
			if i := slices.IndexFunc(t.machines, func(m *oldMachine) bool { return m.settings[s.Role] != nil }); i >= 0 {
				m = t.machines[i]
			}
		}
		switch {
		case m != nil && m.settings[s.Role] != nil:
			if err := transfer.Inherit(ctx, t.installer, s, m.Name, m.settings[s.Role], sameAddress); err != nil {
				return err
			}
		case (m != nil && m.Worker || s == t.First()) && !t.HasFile():
			s.Host.Say("warning: the backup lacks the settings of the old %s, such as api-address. Give them with --set, or in a cluster file", s.Role)
		}
	}
	for _, old := range slices.Sorted(maps.Keys(t.decided.Heirs)) {
		heirs := t.Services(func(s *machine.Service) bool {
			return s.Role == layout.Agent && machine.Listed(s) && s.Name() == t.decided.Heirs[old]
		})
		if len(heirs) == 0 {
			return errors.New("the restore has begun with the node " + t.decided.Heirs[old] + ", which is not listed now: list the same machines")
		}
		t.x.Heirs[old] = heirs[0]
	}
	return nil
}
