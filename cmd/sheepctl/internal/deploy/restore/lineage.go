package restore

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/backupcontent"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/objects"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/description"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/succession"
)

// lineage says which new machine follows which one of the backup. Nothing in this file does I/O.
type lineage struct {
	machines []*oldMachine
	decided  decisions
}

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
	// Protected are the objects that differ from the backup's, because a revocation stays in force.
	Protected []string `json:"protected,omitempty"`
	// Rehearses says that the restore makes another cluster.
	Rehearses bool `json:"rehearses,omitempty"`
	// MayBeTest is written only by v0.10.0; see refuseUndeclaredTest.
	MayBeTest *struct{} `json:"rehearsal,omitempty"`
}

// oldMachine is a machine of the backup.
type oldMachine struct {
	succession.Machine
	node     *corev1.Node // nil if it ran no pods
	server   string
	settings map[layout.Role]layout.Settings // those that the description has
}

// machinesOf joins the backup's servers and nodes, in the order of its description.
func machinesOf(from backupcontent.Objects, servers []wire.Server) (machines []*oldMachine) {
	nodes := slices.Clone(from.Nodes)
	servers = slices.Clone(servers)
	add := func(server, node string, services map[layout.Role]description.Service) {
		m := &oldMachine{settings: map[layout.Role]layout.Settings{}}
		if i := slices.IndexFunc(servers, func(s wire.Server) bool { return s.Name == server }); i >= 0 {
			m.Name, m.Server, m.server, m.Addresses = server, true, server, []string{objects.HostOf(servers[i].Address)}
			servers = slices.Delete(servers, i, i+1)
		}
		if i := slices.IndexFunc(nodes, func(n corev1.Node) bool { return n.Name == node }); i >= 0 {
			m.Name, m.Worker, m.node, m.Arch = node, true, new(nodes[i]), nodes[i].Status.NodeInfo.Architecture
			m.Addresses = append(m.Addresses, objects.AddressesOf(m.node)...)
			nodes = slices.Delete(nodes, i, i+1)
		}
		for role, s := range services {
			if !s.Unread {
				m.settings[role] = machine.Merged(s.Settings)
			}
		}
		if m.Name != "" {
			machines = append(machines, m)
		}
	}
	for _, m := range cmp.Or(from.Described, &description.Description{}).Machines {
		add(m.Services[layout.Server].Name, m.Services[layout.Agent].Name, m.Services)
	}
	for len(servers) > 0 {
		add(servers[0].Name, servers[0].Name, nil)
	}
	for len(nodes) > 0 {
		add("", nodes[0].Name, nil)
	}
	return machines
}

func (l *lineage) machine(name string) *oldMachine {
	if i := slices.IndexFunc(l.machines, func(m *oldMachine) bool { return m.Name == name }); i >= 0 {
		return l.machines[i]
	}
	return nil
}

func (l *lineage) predecessor(h *machine.Host) *oldMachine {
	return l.machine(l.decided.Predecessors[h.DefaultName()])
}

// succeeds reports whether the heir of a node takes its whole role, under another name.
func (l *lineage) succeeds(old string, heir *machine.Service) bool {
	return heir.Name() != old && l.decided.Predecessors[heir.Host.DefaultName()] == old
}

// isNew reports whether the machine can take the place of another.
func isNew(h *machine.Host) bool {
	server, agent := h.Services[layout.Server], h.Services[layout.Agent]
	isBlank := !agent.Member() && !server.HasData()
	return machine.Missing(agent) || isBlank
}

// canTakeRoles reports whether there is one blank machine for each lost one, and the user has chosen no roles.
func canTakeRoles(hosts machine.Fleet, lost []*oldMachine) bool {
	ranPods := slices.ContainsFunc(lost, func(m *oldMachine) bool { return m.Worker })
	hasRole := slices.ContainsFunc(hosts, func(h *machine.Host) bool { return !h.AnyRole || !isNew(h) })
	return len(hosts) == len(lost) && ranPods && !hasRole
}

// choosePredecessors returns the lost machine of each new one, by host name.
func choosePredecessors(hosts machine.Fleet, lost []*oldMachine, sameRoles bool) map[string]string {
	var old, next []succession.Machine
	for _, m := range lost {
		old = append(old, m.Machine)
		if sameRoles { // the roles follow the pairs
			old[len(old)-1].Server, old[len(old)-1].Worker = true, true
		}
	}
	hostNames := map[string]string{} // by the name under which they are paired
	for _, h := range slices.DeleteFunc(slices.Clone(hosts), func(h *machine.Host) bool { return !isNew(h) }) {
		server, agent := h.Services[layout.Server], h.Services[layout.Agent]
		name := agent.Name()
		if !machine.Listed(agent) {
			name = server.Name()
		}
		hostNames[name] = h.DefaultName()
		next = append(next, succession.Machine{Name: name, Addresses: []string{h.Address}, Arch: h.Arch, Server: machine.Listed(server), Worker: machine.Listed(agent)})
	}
	predecessors := map[string]string{}
	for name, predecessor := range succession.Pair(old, next) {
		predecessors[hostNames[name]] = predecessor
	}
	return predecessors
}

// chooseHeirs returns the new node of each lost one. It gives up a node without a successor only if all
// old machines are lost. Otherwise it may just be switched off.
func (l *lineage) chooseHeirs(hosts machine.Fleet, lost []*oldMachine, allLost bool) map[string]string {
	heirs := map[string]string{}
	agents := hosts.Services(func(s *machine.Service) bool { return s.Role == layout.Agent && machine.Missing(s) })
	for _, s := range agents {
		if m := l.predecessor(s.Host); m != nil && m.Worker {
			heirs[m.Name] = s.Name()
		}
		if m := l.machine(s.Name()); m != nil && m.Worker { // it gets that node's pods in any case
			heirs[m.Name] = s.Name()
		}
	}
	for i, m := range lost {
		if m.Worker && allLost && len(agents) > 0 && heirs[m.Name] == "" {
			heirs[m.Name] = agents[i%len(agents)].Name()
		}
	}
	return heirs
}
