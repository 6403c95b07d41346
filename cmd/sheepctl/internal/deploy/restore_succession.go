package deploy

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"net"
	"slices"
	"sync"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/internal/setting"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/description"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/succession"
)

// decisions are those of a restore's first run. They are kept in its marker, because the machines
// are no longer blank when it continues.
type decisions struct {
	Origin string `json:"origin"` // of the backup
	Epoch  uint64 `json:"epoch"`  // of the backup
	// Predecessors has the old machine of each new one, by host name.
	Predecessors map[string]string `json:"predecessors,omitempty"`
	// SameRoles says that each new machine has the roles of its predecessor.
	SameRoles bool `json:"sameRoles,omitempty"`
	// Heirs has the node that gets the volumes, images and pods of each lost one.
	Heirs      map[string]string `json:"heirs,omitempty"`
	MayOwnVIPs bool              `json:"mayOwnVIPs,omitempty"`
}

// oldMachine is a machine of the backup.
type oldMachine struct {
	succession.Machine
	node     *corev1.Node // nil if it ran no pods
	server   string
	settings map[layout.Role]layout.Settings // those that the description has
}

// readMachines joins the backup's servers and nodes, in the order of its description.
func (t *restore) readMachines() {
	nodes := slices.Clone(t.saved.nodes)
	servers := slices.Clone(t.backup.Servers)
	add := func(server, node string, services map[layout.Role]description.Service) {
		m := &oldMachine{settings: map[layout.Role]layout.Settings{}}
		if i := slices.IndexFunc(servers, func(s wire.Server) bool { return s.Name == server }); i >= 0 {
			m.Name, m.Server, m.server, m.Addresses = server, true, server, []string{hostOf(servers[i].Address)}
			servers = slices.Delete(servers, i, i+1)
		}
		if i := slices.IndexFunc(nodes, func(n corev1.Node) bool { return n.Name == node }); i >= 0 {
			m.Name, m.Worker, m.node, m.Arch = node, true, new(nodes[i]), nodes[i].Status.NodeInfo.Architecture
			m.Addresses = append(m.Addresses, addressesOf(m.node)...)
			nodes = slices.Delete(nodes, i, i+1)
		}
		for role, s := range services {
			if !s.Unread {
				m.settings[role] = merged(s.Settings)
			}
		}
		if m.Name != "" {
			t.machines = append(t.machines, m)
		}
	}
	for _, m := range cmp.Or(t.saved.described, &description.Description{}).Machines {
		add(m.Services[layout.Server].Name, m.Services[layout.Agent].Name, m.Services)
	}
	for len(servers) > 0 {
		add(servers[0].Name, servers[0].Name, nil)
	}
	for len(nodes) > 0 {
		add("", nodes[0].Name, nil)
	}
}

func (t *restore) machine(name string) *oldMachine {
	if i := slices.IndexFunc(t.machines, func(m *oldMachine) bool { return m.Name == name }); i >= 0 {
		return t.machines[i]
	}
	return nil
}

func (t *restore) predecessor(h *host) *oldMachine {
	return t.machine(t.decided.Predecessors[h.defaultName()])
}

// isListed reports whether a listed machine still is this one.
func (t *restore) isListed(m *oldMachine) bool {
	return len(t.services(func(s *service) bool {
		if m.Worker {
			return s.role == layout.Agent && s.member() && s.name() == m.Name
		}
		return s.role == layout.Server && s.member() && s.name() == m.Name
	})) > 0
}

// isNew reports whether the machine can take the place of another.
func isNew(h *host) bool {
	server, agent := h.services[layout.Server], h.services[layout.Agent]
	return missing(agent) || !agent.member() && !server.hasData()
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
	t.decided = decisions{Origin: t.Origin, Epoch: t.backup.Header.Epoch, Heirs: map[string]string{}}
	var lost []*oldMachine
	if slices.ContainsFunc(t.hosts, isNew) {
		if lost, err = t.findLost(ctx); err != nil {
			return err
		}
	}
	allLost := len(lost) == len(t.machines)
	t.decided.SameRoles = allLost && len(t.hosts) == len(lost) && slices.ContainsFunc(lost, func(m *oldMachine) bool { return m.Worker }) &&
		!slices.ContainsFunc(t.hosts, func(h *host) bool { return !h.anyRole || !isNew(h) })
	if !t.decided.SameRoles {
		t.chooseRoles()
	}
	var old, next []succession.Machine
	for _, m := range lost {
		old = append(old, m.Machine)
		if t.decided.SameRoles { // the roles follow the pairs
			old[len(old)-1].Server, old[len(old)-1].Worker = true, true
		}
	}
	hosts := map[string]string{} // by the name under which they are paired
	for _, h := range slices.DeleteFunc(slices.Clone(t.hosts), func(h *host) bool { return !isNew(h) }) {
		server, agent := h.services[layout.Server], h.services[layout.Agent]
		name := agent.name()
		if !listed(agent) {
			name = server.name()
		}
		hosts[name] = h.defaultName()
		next = append(next, succession.Machine{Name: name, Addresses: []string{h.address}, Arch: h.arch, Server: listed(server), Worker: listed(agent)})
	}
	t.decided.Predecessors = map[string]string{}
	for name, predecessor := range succession.Pair(old, next) {
		t.decided.Predecessors[hosts[name]] = predecessor
	}
	if t.decided.SameRoles {
		t.chooseRoles()
	}
	t.chooseHeirs(lost, allLost)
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

// chooseHeirs gives up a node without a successor only if all old machines are lost. Otherwise it may
// just be switched off.
func (t *restore) chooseHeirs(lost []*oldMachine, allLost bool) {
	agents := t.services(func(s *service) bool { return s.role == layout.Agent && missing(s) })
	for _, s := range agents {
		if m := t.predecessor(s.host); m != nil && m.Worker {
			t.decided.Heirs[m.Name] = s.name()
		}
		if m := t.machine(s.name()); m != nil && m.Worker { // it gets that node's pods in any case
			t.decided.Heirs[m.Name] = s.name()
		}
	}
	for i, m := range lost {
		if m.Worker && allLost && len(agents) > 0 && t.decided.Heirs[m.Name] == "" {
			t.decided.Heirs[m.Name] = agents[i%len(agents)].name()
		}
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
			if err := t.installer.inherit(ctx, s, m.Name, m.settings[s.role], sameAddress); err != nil {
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

// succeeds reports whether the heir of a node takes its whole role, under another name.
func (t *restore) succeeds(old string) bool {
	heir := t.x.heirs[old]
	return heir.name() != old && t.decided.Predecessors[heir.host.defaultName()] == old
}
