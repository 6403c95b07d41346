package service

import (
	"cmp"
	"encoding/binary"
	"net/netip"
	"slices"

	"github.com/shepherd-project/shepherd/agent/network/nft"
)

// Node is what a plan must know of the node that it is for.
type Node struct {
	Name string
	// Addresses are the node's own, where node ports and host ports answer.
	Addresses []IP
	HostPorts []HostPort
	// Loopback has node ports answer at 127.0.0.1, too.
	Loopback bool
	// Lost are other nodes that do not answer, and Dead single endpoints. They are
	// used only where there is no other.
	Lost map[string]bool
	Dead map[Target]bool
	// Silent are the servers' machines that do not respond. Endpoints at their addresses count as Dead.
	Silent map[IP]bool
}

// HostPort is a port of the node that leads to one of its pods.
type HostPort struct {
	IP       // of the node; zero: each of them
	Protocol uint8
	Port     uint16
	Pod      Target
}

// Target is where a connection goes.
type Target struct {
	IP
	Port uint16
}

// Plan is what leads to Services: elements of the sets that Sets describes, and
// the chains that they name.
type Plan struct {
	// Fronts says for each front how one of its endpoints is picked, Inside for
	// those where the node and its own pods have more endpoints than others.
	Fronts, Inside []nft.Element
	// Endpoints has the targets of each front, numbered.
	Endpoints []nft.Element
	// Strangers are the callers that a front refuses.
	Strangers []nft.Element
	Chains    []nft.Chain
	// API is the front of the Service default/kubernetes, Servers are its targets.
	API     Front
	Servers []Target
	// Silent is Node.Silent.
	Silent map[IP]bool

	affinity    affinity
	sessionSets []nft.Set
}

// insideSlots is the number of a front's first endpoint that is for Inside.
const insideSlots = 1 << 16

// planner works on one plan.
type planner struct {
	state *State
	node  *Node
	out   Plan

	taken   map[uint64]bool      // the fronts that are there
	chains  map[picking][16]byte // what the elements say of them
	ranked  [4][]Target
	spreads spreads

	owners map[Front]Owner // for a Guide; else nil
}

// Owner is whose front is: a port of a Service, or of a pod on its node if there is none.
type Owner struct {
	*Service
	Port *Port
}

// Make plans for the node. Equal states make equal plans.
func Make(state *State, node *Node) *Plan { return newPlanner(state, node).plan() }

func newPlanner(state *State, node *Node) *planner {
	return &planner{state: state, node: node, taken: make(map[uint64]bool, len(state.services)), chains: map[picking][16]byte{}, spreads: spreads{}}
}

func (p *planner) plan() *Plan {
	state, node := p.state, p.node
	p.out.Fronts = make([]nft.Element, 0, len(state.services))
	p.out.Endpoints = make([]nft.Element, 0, 4*len(state.services))
	p.out.affinity, p.out.Silent = affinity{}, node.Silent
	byAge, byAddress := state.addressed()
	for _, s := range byAddress { // which spares most of the sorting below
		for i := range s.Ports {
			p.internal(s, &s.Ports[i])
		}
	}
	// What is asked for comes after what was given, so that nobody takes away a
	// cluster IP.
	for _, way := range []func(*Service, *Port) []Front{balancers, external, p.nodePorts} {
		for _, s := range byAge {
			for i := range s.Ports {
				if fronts := way(s, &s.Ports[i]); len(fronts) > 0 {
					p.external(s, &s.Ports[i], fronts)
				}
			}
		}
	}
	for i := range node.HostPorts {
		p.hostPort(&node.HostPorts[i])
	}
	p.out.Fronts, p.out.Inside, p.out.Endpoints = nft.Sort(p.out.Fronts), nft.Sort(p.out.Inside), nft.Sort(p.out.Endpoints)
	p.out.Strangers = nft.Sort(p.out.Strangers)
	sets, recording := p.out.affinity.recording()
	p.out.sessionSets, p.out.Chains = sets, append(chainsFor(p.chains), recording...)
	state.spreads = p.spreads
	return &p.out
}

// Front is an address, a protocol and a port that clients use.
type Front struct {
	IP
	Protocol uint8
	Port     uint16
}

func (f Front) number() uint64 {
	return uint64(binary.BigEndian.Uint32(f.IP[:]))<<32 | uint64(f.Protocol)<<16 | uint64(f.Port)
}

// key is that of an element.
func (f Front) key() (k [16]byte) {
	copy(k[:], f.IP[:])
	k[4] = f.Protocol
	binary.BigEndian.PutUint16(k[8:], f.Port)
	return k
}

func balancers(s *Service, port *Port) []Front {
	return frontsAt(s.Balancers, port.Protocol, port.Port)
}
func external(s *Service, port *Port) []Front { return frontsAt(s.External, port.Protocol, port.Port) }

func (p *planner) nodePorts(_ *Service, port *Port) []Front {
	if port.NodePort == 0 {
		return nil
	}
	fronts := frontsAt(p.node.Addresses, port.Protocol, port.NodePort)
	if p.node.Loopback {
		fronts = append(fronts, Front{IP{127, 0, 0, 1}, port.Protocol, port.NodePort})
	}
	return fronts
}

func frontsAt(addresses []IP, protocol uint8, port uint16) []Front {
	var list []Front
	for _, ip := range addresses {
		list = append(list, Front{ip, protocol, port})
	}
	return list
}

// claim reports whether the front is free, and takes it for a Service, or for a host
// port: s is nil.
func (p *planner) claim(f Front, s *Service, port *Port) bool {
	n := f.number()
	if p.taken[n] {
		return false
	}
	p.taken[n] = true
	if p.owners != nil {
		p.owners[f] = Owner{s, port}
	}
	return true
}

func (p *planner) internal(s *Service, port *Port) {
	f := Front{s.ClusterIP, port.Protocol, port.Port}
	if !p.claim(f, s, port) {
		return
	}
	if s.Served {
		p.out.Fronts = append(p.out.Fronts, nft.Element{Key: f.key(), Data: nft.Chained(chainLeave)})
		return
	}
	targets := p.targets(s, port, s.InternalLocal)
	p.add(&p.out.Fronts, f, targets, s, 0)
	if s.Name == (Name{"default", "kubernetes"}) && port == &s.Ports[0] {
		p.out.API, p.out.Servers = f, targets
	}
}

// external adds the ways in from outside. The node itself and its pods are not
// outside: they get to all endpoints.
func (p *planner) external(s *Service, port *Port, fronts []Front) {
	fronts = slices.DeleteFunc(fronts, func(f Front) bool { return !p.claim(f, s, port) })
	if len(fronts) == 0 {
		return
	}
	targets := p.targets(s, port, s.ExternalLocal)
	for _, f := range fronts {
		p.add(&p.out.Fronts, f, targets, s, 0)
		if s.Callers != nil && slices.Contains(s.Balancers, f.IP) {
			p.refuse(f, s.Callers)
		}
	}
	if s.ExternalLocal {
		if all := p.targets(s, port, false); !slices.Equal(all, targets) {
			for _, f := range fronts {
				p.add(&p.out.Inside, f, all, s, insideSlots)
			}
		}
	}
}

// refuse keeps all but some callers from a front. The node that holds the address calls
// from that address itself, and may do so if another of its own is allowed.
func (p *planner) refuse(f Front, callers []netip.Prefix) {
	for _, own := range p.node.Addresses {
		if slices.ContainsFunc(callers, func(n netip.Prefix) bool { return n.Contains(netip.AddrFrom4(own)) }) {
			callers = append(slices.Clone(callers), netip.PrefixFrom(netip.AddrFrom4(f.IP), 32))
			break
		}
	}
	for _, s := range Except(everybody, callers) {
		e := nft.Element{Key: f.key()}
		copy(e.Key[frontBytes:], s.First[:])
		copy(e.Data[:], s.Last[:])
		p.out.Strangers = append(p.out.Strangers, e)
	}
}

var everybody = netip.MustParsePrefix("0.0.0.0/0")

func (p *planner) hostPort(h *HostPort) {
	addresses := []IP{h.IP}
	if h.IP == (IP{}) {
		addresses = p.node.Addresses
	} else if h.IP[0] != 127 && !slices.Contains(p.node.Addresses, h.IP) {
		return // a pod must not take over the address of another machine
	}
	for _, f := range frontsAt(addresses, h.Protocol, h.Port) {
		if p.claim(f, nil, nil) {
			p.add(&p.out.Fronts, f, []Target{h.Pod}, nil, 0)
		}
	}
}

// add leads a front to its targets. s is nil for a host port.
func (p *planner) add(to *[]nft.Element, f Front, targets []Target, s *Service, first uint32) {
	how := picking{count: uint32(len(targets)), first: first}
	sticky := s != nil && s.Sticky
	if sticky && s.StickySeconds > 0 {
		how.sessions = len(targets) > 1
		for _, t := range targets { // sessions are recorded for a single one too: more may come
			p.out.affinity[sessionTarget{f, t, first != 0}] = s.StickySeconds
		}
	}
	if sticky && len(targets) > 1 {
		targets = p.spreads.of(targets, p.state.spreads)
		how.count, how.sticky = uint32(len(targets)), true
	}
	chain, known := p.chains[how]
	switch {
	case how.count == 0:
		chain = nft.Chained(chainRefuse)
	case !known:
		chain = nft.Chained(how.name())
		p.chains[how] = chain
	}
	key := f.key()
	*to = append(*to, nft.Element{Key: key, Data: chain})
	for i, t := range targets {
		e := nft.Element{Key: key, Data: t.data()}
		binary.NativeEndian.PutUint32(e.Key[frontBytes:], first+uint32(i))
		p.out.Endpoints = append(p.out.Endpoints, e)
	}
}

// targets lists where connections to a port go, in order and each once: to ready
// endpoints; without any to those that still serve while they end; and to what
// does not seem to answer only if there is nothing else, for an alarm can be a
// false one.
func (p *planner) targets(s *Service, port *Port, local bool) []Target {
	for i := range p.ranked {
		p.ranked[i] = p.ranked[i][:0]
	}
	for _, slice := range p.state.of[s.Name] {
		if slice.Headless {
			continue
		}
		for i := range slice.Ports {
			if o := &slice.Ports[i]; o.Name == port.Name && o.Protocol == port.Protocol {
				p.rank(slice, o.Port, local)
			}
		}
	}
	for _, list := range p.ranked {
		if len(list) > 0 {
			slices.SortFunc(list, Target.compare)
			return slices.Clone(slices.Compact(list))
		}
	}
	return nil
}

func (p *planner) rank(slice *Slice, port uint16, local bool) {
	for i := range slice.Endpoints {
		e := &slice.Endpoints[i]
		if local && e.Node != p.node.Name {
			continue
		}
		t, rank := Target{e.IP, port}, 0
		if e.Leaving {
			rank = 1
		}
		if p.node.Lost[e.Node] && e.Node != p.node.Name || p.node.Dead[t] || p.node.Silent[t.IP] {
			rank += 2
		}
		p.ranked[rank] = append(p.ranked[rank], t)
	}
}

func (t Target) compare(o Target) int {
	return cmp.Compare(t.number(), o.number())
}

func (t Target) number() uint64 {
	return uint64(binary.BigEndian.Uint32(t.IP[:]))<<16 | uint64(t.Port)
}
