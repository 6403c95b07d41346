package deploy

import (
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"sync"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/internal/setting"
)

// isListed reports whether a listed machine still is this one.
func (t *restore) isListed(m *oldMachine) bool {
	return len(t.services(func(s *service) bool {
		if m.Worker {
			return s.role == layout.Agent && s.member() && s.name() == m.Name
		}
		return s.role == layout.Server && s.member() && s.name() == m.Name
	})) > 0
}

// findLost returns the old machines that are neither listed nor respond at their agents' health port.
func (t *restore) findLost(ctx context.Context) ([]*oldMachine, error) {
	absent := slices.DeleteFunc(slices.Clone(t.machines), t.isListed)
	first, running := t.first().host, sync.Map{}
	err := each(absent, func(m *oldMachine) error {
		if !m.Worker || internalIP(*m.node) == "" || slices.ContainsFunc(t.hosts, func(h *host) bool { return slices.Contains(m.Addresses, h.address) }) {
			return nil
		}
		port := setting.Value(m.settings[layout.Agent], "health-port")
		runs, err := first.reaches(ctx, net.JoinHostPort(internalIP(*m.node), port))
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
	t.decided = decisions{Origin: t.Origin, Epoch: t.backup.Header.Epoch}
	var lost []*oldMachine
	if slices.ContainsFunc(t.hosts, isNew) {
		if lost, err = t.findLost(ctx); err != nil {
			return err
		}
	}
	allLost := len(lost) == len(t.machines)
	t.decided.SameRoles = allLost && canTakeRoles(t.hosts, lost)
	if !t.decided.SameRoles {
		t.chooseRoles()
	}
	t.decided.Predecessors = choosePredecessors(t.hosts, lost, t.decided.SameRoles)
	if t.decided.SameRoles {
		t.chooseRoles()
	}
	t.decided.Heirs = t.chooseHeirs(t.hosts, lost, allLost)
	return nil
}

// takeRoles gives each machine the roles of its predecessor, and puts a server first.
func (t *restore) takeRoles() {
	for _, h := range t.hosts {
		m := t.predecessor(h)
		if m != nil && !m.Server {
			delete(h.wanted, layout.Server)
		}
		if m != nil && !m.Worker {
			delete(h.wanted, layout.Agent)
		}
	}
	if !listed(t.first()) {
		t.putFirst(t.services(listed)[0].host)
	}
}

// follow applies the decisions to the machines that have not joined yet.
func (t *restore) follow(ctx context.Context) error {
	for _, s := range t.services(func(s *service) bool { return missing(s) && !s.existed() }) {
		m := t.predecessor(s.host)
		sameAddress := m != nil && slices.Contains(m.Addresses, s.host.address)
		if s.role == layout.Server && (m == nil || m.settings[s.role] == nil) { // any old server knows the cluster's settings
			m, sameAddress = nil, false
			if i := slices.IndexFunc(t.machines, func(m *oldMachine) bool { return m.settings[s.role] != nil }); i >= 0 {
				m = t.machines[i]
			}
		}
		switch {
		case m != nil && m.settings[s.role] != nil:
			if err := inherit(ctx, t.installer, s, m.Name, m.settings[s.role], sameAddress); err != nil {
				return err
			}
		case (m != nil && m.Worker || s == t.first()) && !t.hasFile():
			s.host.say("warning: the backup lacks the settings of the old %s, such as api-address. Give them with --set, or in a cluster file", s.role)
		}
	}
	for _, old := range slices.Sorted(maps.Keys(t.decided.Heirs)) {
		heirs := t.services(func(s *service) bool { return s.role == layout.Agent && listed(s) && s.name() == t.decided.Heirs[old] })
		if len(heirs) == 0 {
			return errors.New("the restore has begun with the node " + t.decided.Heirs[old] + ", which is not listed now: list the same machines")
		}
		t.x.heirs[old] = heirs[0]
	}
	return nil
}
