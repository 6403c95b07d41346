package service

import (
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/nft"
)

// Node is what a plan must know of the node that it is for.
type Node struct {
	Name string
	Zone string // its label topology.kubernetes.io/zone
	// Family is that of the plan. Addresses and host ports of the other one are ignored.
	Family nft.Family
	// Addresses are the node's own, at which node ports and host ports are open.
	Addresses []netip.Addr
	HostPorts []HostPort
	// Balancers are the frontends that this node has opened for Services with AtNodes.
	Balancers map[Name][]Front
	// Loopback opens node ports at 127.0.0.1 too. They are never open at ::1.
	Loopback bool
	// Lost holds unreachable nodes, and Dead unreachable endpoints. They are used only as a last resort.
	Lost map[string]bool
	Dead map[Target]bool
	// Silent are the servers' machines that do not respond. Endpoints at their addresses count as Dead.
	Silent map[netip.Addr]bool
}

// HostPort is a port of the node that leads to one of its pods.
type HostPort struct {
	IP       netip.Addr // of the node; invalid or unspecified: each of them
	Protocol uint8
	Port     uint16
	Pod      Target // its family is that of the port
}

// Plan is a node's Service load balancing: the elements of the sets that Sets describes, and the chains
// that they name.
type Plan struct {
	Family nft.Family
	// Fronts maps each frontend to the chain that picks its backend. Inside overrides it for the node and
	// its pods, where externalTrafficPolicy Local gives other clients fewer backends.
	Fronts, Inside []nft.Element
	// Endpoints has the targets of each frontend, numbered.
	Endpoints []nft.Element
	// Strangers are the source ranges outside a frontend's loadBalancerSourceRanges.
	Strangers []nft.Element
	// NodePortStrangers are the same for the node ports of those Services. They do not apply to nodes and pods.
	NodePortStrangers []nft.Element
	// ClusterIPs has those of all Services.
	ClusterIPs []nft.Element
	Chains     []nft.Chain
	// API is the frontend of the Service default/kubernetes, Servers are its targets.
	API     Front
	Servers []Target
	// APIAtVIP is their frontend at the cluster's VIP, or zero.
	APIAtVIP Front
	// Silent is Node.Silent.
	Silent map[netip.Addr]bool

	affinity    affinity
	sessionSets []nft.Set
	// draining has the endpoints of each UDP frontend that are terminating but still serve. They keep their flows.
	draining map[Front][]Target
}

// insideSlots is the number of a frontend's first endpoint that is for Inside.
const insideSlots = 1 << 16

// rankLeaving is the rank of the reachable endpoints that are terminating but still serve.
const rankLeaving = 1

// planner works on one plan.
type planner struct {
	state     *State
	node      *Node
	family    nft.Family
	addresses []netip.Addr // of the node
	out       Plan

	taken     map[Front]bool      // the frontends that are claimed
	chains    map[picker][16]byte // the verdict data of each picker
	ranked    [4][]Target
	preferred preference // among those of the first rank
	slots     slotCache

	owners map[Front]Owner // for a Guide; else nil
}

// Owner is the Service port that a frontend belongs to. It is zero for a host port.
type Owner struct {
	*Service
	Port *Port
}

// Make plans for the node. Equal states make equal plans.
func Make(state *State, node *Node) *Plan { return newPlanner(state, node, node.Family).plan() }

func newPlanner(state *State, node *Node, f nft.Family) *planner {
	return &planner{state: state, node: node, family: f, addresses: Of(f, node.Addresses), out: Plan{Family: f},
		taken: make(map[Front]bool, len(state.services)), chains: map[picker][16]byte{}, slots: slotCache{}}
}

func (p *planner) plan() *Plan {
	state, node := p.state, p.node
	byAge, byAddress := state.withClusterIP(p.family)
	p.out.Fronts = make([]nft.Element, 0, len(byAge))
	p.out.Endpoints = make([]nft.Element, 0, 4*len(byAge))
	p.out.affinity, p.out.Silent = affinity{}, node.Silent
	for _, s := range byAddress { // which spares most of the sorting below
		p.out.ClusterIPs = append(p.out.ClusterIPs, nft.At(s.clusterIP(p.family)).Element())
		for i := range s.Ports {
			p.internal(s, &s.Ports[i])
		}
	}
	p.apiAtVIP()
	// Invariant: a frontend has one owner, and an address that a user chooses cannot shadow a cluster IP.
	// So cluster IPs are claimed first. Within each later kind, the older Service wins.
	for _, frontsOf := range []func(*Service, *Port) []Front{p.balancers, p.borrowed, p.externalIPs, p.nodePorts} {
		for _, s := range byAge {
			for i := range s.Ports {
				if fronts := frontsOf(s, &s.Ports[i]); len(fronts) > 0 {
					p.external(s, &s.Ports[i], fronts)
				}
			}
		}
	}
	for i := range node.HostPorts {
		p.hostPort(&node.HostPorts[i])
	}
	p.nodeBalancers(byAge)
	p.out.Fronts, p.out.Inside, p.out.Endpoints = nft.Sort(p.out.Fronts), nft.Sort(p.out.Inside), nft.Sort(p.out.Endpoints)
	p.out.Strangers, p.out.NodePortStrangers = nft.Sort(p.out.Strangers), nft.Sort(p.out.NodePortStrangers)
	p.out.ClusterIPs = nft.Sort(p.out.ClusterIPs)
	sets, recording := p.out.affinity.recording(Rules{p.family})
	p.out.sessionSets, p.out.Chains = sets, append(chainsFor(p.family, p.chains), recording...)
	state.slots[p.family] = p.slots
	return &p.out
}

func (p *planner) balancers(s *Service, port *Port) []Front {
	return frontsAt(s.balancers(p.family), port.Protocol, port.Port)
}

func (p *planner) externalIPs(s *Service, port *Port) []Front {
	return frontsAt(s.external(p.family), port.Protocol, port.Port)
}

func (p *planner) nodePorts(_ *Service, port *Port) []Front {
	if port.NodePort == 0 {
		return nil
	}
	fronts := frontsAt(p.addresses, port.Protocol, port.NodePort)
	if p.node.Loopback && p.family == nft.IPv4 {
		fronts = append(fronts, Front{IP: netip.AddrFrom4([4]byte{127, 0, 0, 1}), Protocol: port.Protocol, Port: port.NodePort})
	}
	return fronts
}

func frontsAt(addresses []netip.Addr, protocol uint8, port uint16) []Front {
	var list []Front
	for _, ip := range addresses {
		list = append(list, FrontAt(ip, protocol, port))
	}
	return list
}

// claim reports whether the frontend is free, and takes it for a Service, or for a host
// port: s is nil.
func (p *planner) claim(f Front, s *Service, port *Port) bool {
	if p.taken[f] {
		return false
	}
	p.taken[f] = true
	if p.owners != nil {
		p.owners[f] = Owner{s, port}
	}
	return true
}

func (p *planner) internal(s *Service, port *Port) {
	f := FrontAt(s.clusterIP(p.family), port.Protocol, port.Port)
	if !p.claim(f, s, port) {
		return
	}
	if s.Served {
		p.out.Fronts = append(p.out.Fronts, f.key().To(nft.Chained(chainPassthrough)))
		return
	}
	targets := p.targets(s, port, s.InternalLocal)
	p.add(&p.out.Fronts, f, targets, s, 0)
	p.keepDraining(f)
	if s.Name == (Name{"default", "kubernetes"}) && port == &s.Ports[0] {
		p.out.API, p.out.Servers = f, targets
	}
}

// external adds frontends for external traffic. externalTrafficPolicy does not apply to the node and its
// pods, which reach all endpoints.
func (p *planner) external(s *Service, port *Port, fronts []Front) {
	fronts = slices.DeleteFunc(fronts, func(f Front) bool { return !p.claim(f, s, port) })
	if len(fronts) == 0 {
		return
	}
	targets := p.targets(s, port, s.ExternalLocal)
	for _, f := range fronts {
		p.add(&p.out.Fronts, f, targets, s, 0)
		switch {
		case s.Callers == nil:
		case p.isBalancer(s, f):
			p.restrictSources(f, s.Callers)
		case f.Port == port.NodePort && slices.Contains(p.addresses, f.IP):
			admitted := slices.Concat(s.Callers, s.BalancerSources)
			p.out.NodePortStrangers = append(p.out.NodePortStrangers, p.strangersAt(f, admitted)...)
		}
	}
	if s.ExternalLocal {
		if all := p.targets(s, port, false); !slices.Equal(all, targets) {
			for _, f := range fronts {
				p.add(&p.out.Inside, f, all, s, insideSlots)
			}
		}
	}
	for _, f := range fronts {
		p.keepDraining(f)
	}
}

// keepDraining records the draining endpoints that the last call of targets has found.
func (p *planner) keepDraining(f Front) {
	draining := p.ranked[rankLeaving]
	if f.Protocol != unix.IPPROTO_UDP || len(draining) == 0 {
		return
	}
	if p.out.draining == nil {
		p.out.draining = map[Front][]Target{}
	}
	p.out.draining[f] = slices.SortedFunc(slices.Values(draining), Target.Compare)
}

// restrictSources enforces loadBalancerSourceRanges. The VIP's owner uses the VIP as its source address,
// so that is allowed if another address of the node is.
func (p *planner) restrictSources(f Front, sources []netip.Prefix) {
	for _, own := range p.addresses {
		if slices.ContainsFunc(sources, func(n netip.Prefix) bool { return n.Contains(own) }) {
			sources = append(slices.Clone(sources), netip.PrefixFrom(f.IP, own.BitLen()))
			break
		}
	}
	p.out.Strangers = append(p.out.Strangers, p.strangersAt(f, sources)...)
}

// strangersAt returns an element for each range of clients outside the admitted ones.
func (p *planner) strangersAt(f Front, admitted []netip.Prefix) (strangers []nft.Element) {
	for _, s := range Except(netip.PrefixFrom(p.family.Unspecified(), 0), admitted) {
		first, last := s.Ends()
		strangers = append(strangers, f.key().Address(first).With(nft.At(last)))
	}
	return strangers
}

func (p *planner) hostPort(h *HostPort) {
	if !p.family.Has(h.Pod.IP) {
		return
	}
	addresses := []netip.Addr{h.IP}
	loopback := h.IP.Is4() && h.IP.IsLoopback() && p.family == nft.IPv4
	if !h.IP.IsValid() || h.IP.IsUnspecified() {
		addresses = p.addresses
	} else if !loopback && !slices.Contains(p.addresses, h.IP) {
		return // a pod must not take over the address of another machine
	}
	for _, f := range frontsAt(addresses, h.Protocol, h.Port) {
		if p.claim(f, nil, nil) {
			p.add(&p.out.Fronts, f, []Target{h.Pod}, nil, 0)
		}
	}
}

// add maps a frontend to its targets. s is nil for a host port.
func (p *planner) add(to *[]nft.Element, f Front, targets []Target, s *Service, first uint32) {
	pick := picker{family: p.family, count: uint32(len(targets)), first: first}
	sticky := s != nil && s.Sticky
	if sticky && s.StickySeconds > 0 {
		pick.sessions = len(targets) > 1
		for _, t := range targets { // sessions are recorded for a single one too: more may come
			p.out.affinity[sessionTarget{f, t, first != 0}] = s.StickySeconds
		}
	}
	if sticky && len(targets) > 1 {
		targets = p.slots.of(targets, p.state.slots[p.family])
		pick.count, pick.sticky = uint32(len(targets)), true
	}
	chain, known := p.chains[pick]
	switch {
	case pick.count == 0:
		chain = nft.Chained(chainRefuse)
	case !known:
		chain = nft.Chained(pick.name())
		p.chains[pick] = chain
	}
	key := f.key()
	*to = append(*to, key.To(chain))
	for i, t := range targets {
		p.out.Endpoints = append(p.out.Endpoints, key.Number(first+uint32(i)).With(t.data()))
	}
}

// targets returns the backends of a port, sorted and without duplicates. It uses ready endpoints, or
// without any, those that are terminating but still serve. Of the ready ones, hints select the nearest.
//
// Invariant: suspicion alone never leaves a Service without backends, because the failure detector can be
// wrong. Endpoints that seem unreachable rank last, and are used if there are no others.
func (p *planner) targets(s *Service, port *Port, local bool) []Target {
	for i := range p.ranked {
		p.ranked[i] = p.ranked[i][:0]
	}
	p.preferred = preference{}
	for _, slice := range p.state.slicesByService[s.Name] {
		if slice.Headless {
			continue
		}
		for i := range slice.Ports {
			if o := &slice.Ports[i]; o.Name == port.Name && o.Protocol == port.Protocol {
				p.rank(slice, o.Port, local)
			}
		}
	}
	if near := p.preferred.nearest(); near != nil && !local {
		p.ranked[0] = append(p.ranked[0][:0], near...)
	}
	for _, list := range p.ranked {
		if len(list) > 0 {
			slices.SortFunc(list, Target.Compare)
			return slices.Clone(slices.Compact(list))
		}
	}
	return nil
}

func (p *planner) rank(slice *Slice, port uint16, local bool) {
	for i := range slice.Endpoints {
		e := &slice.Endpoints[i]
		if e.Avoided || local && e.Node != p.node.Name || !p.family.Has(e.IP) {
			continue
		}
		t, rank := TargetAt(e.IP, port), 0
		if e.Leaving {
			rank = rankLeaving
		}
		if p.node.Lost[e.Node] && e.Node != p.node.Name || p.node.Dead[t] || p.node.Silent[t.IP] {
			rank += 2
		}
		p.ranked[rank] = append(p.ranked[rank], t)
		if rank == 0 {
			p.preferred.add(p.node, t, e.Hints)
		}
	}
}
