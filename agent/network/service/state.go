// Package service works out where connections to Services go on one node.
//
// State is what the node needs to know of Services and their EndpointSlices, a
// small part of the objects; Plan is a pure function from it to the contents of
// the packet filter, which package nft writes.
//
// Every way in is a front: an address, a protocol and a port. A cluster IP is
// one, and so are an external address, a node port on each of the node's own
// addresses, and the host port of a pod. A front has a list of targets, and
// which those are decides the plan alone: traffic policies, endpoints that are
// about to end and nodes that are lost make other lists, not other rules. No
// rule belongs to a Service, so that ten thousand of them are as quick as one,
// for packets and for changes. TCP, UDP and SCTP are alike; for SCTP the kernel needs
// CONFIG_NF_CT_PROTO_SCTP.
//
// A State holds both IP families, and a Plan is for one of them.
package service

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/agent/network/nft"
)

// Name is that of an object in its namespace.
type Name struct{ Namespace, Name string }

// Service is what is needed of a Service.
type Service struct {
	Name
	// Created is when, in seconds: of two that ask for the same external address
	// and port the older one has it.
	Created   int64
	ClusterIP IP     // zero: it has none of IPv4
	Alias     string // another name, which it stands for
	Balancers []IP   // addresses of the load balancer
	// Callers are the networks that may call there; nil: everybody may.
	Callers  []netip.Prefix
	External []IP // spec.externalIPs
	Ports    []Port
	// Sticky sends a client to the same endpoint each time.
	Sticky bool
	// StickySeconds is how long a session lasts after its latest connection. With 0 there are no
	// sessions, and only the hash of the client IP counts.
	StickySeconds uint32
	// InternalLocal and ExternalLocal keep to endpoints of the node itself.
	InternalLocal, ExternalLocal bool
	// Check is the port at which load balancers ask for endpoints of the node itself; 0: none.
	Check uint16
	// Served says that the cluster IP is left to another program: a process of each node
	// that answers there itself, or another proxy.
	Served bool

	ClusterIP6            netip.Addr
	Balancers6, External6 []netip.Addr
	// Primary is the family of spec.clusterIP.
	Primary nft.Family
}

// ClusterIPs returns its cluster IPs, the primary one first. A headless Service has none.
func (s *Service) ClusterIPs() (list []netip.Addr) {
	for _, f := range []nft.Family{s.Primary, nft.IPv6 - s.Primary} {
		if ip := s.clusterIP(f); ip.IsValid() {
			list = append(list, ip)
		}
	}
	return list
}

// clusterIP is invalid if the Service has none of that family.
func (s *Service) clusterIP(f nft.Family) netip.Addr {
	switch {
	case f == nft.IPv6:
		return s.ClusterIP6
	case s.ClusterIP == IP{}:
		return netip.Addr{}
	}
	return netip.AddrFrom4(s.ClusterIP)
}

func (s *Service) balancers(f nft.Family) []netip.Addr { return Of(f, s.Balancers, s.Balancers6) }
func (s *Service) external(f nft.Family) []netip.Addr  { return Of(f, s.External, s.External6) }

// Port is one of a Service. Those of pods are kept on disk, too.
type Port struct {
	Name     string `json:"name,omitempty"`
	Protocol uint8  `json:"protocol"` // of IP
	Port     uint16 `json:"port"`
	NodePort uint16 `json:"nodePort,omitempty"`
}

// Slice is what is needed of an EndpointSlice.
type Slice struct {
	Name
	Service   string
	Ports     []Port // without node ports
	Endpoints []Endpoint
	// Headless says that it is for names alone.
	Headless bool
}

// Endpoint is one address of a slice.
type Endpoint struct {
	IP
	Node     string // "": not known
	Hostname string // "": none
	Ready    bool
	// Leaving is an endpoint that still serves while it ends. It is for when there
	// is no other.
	Leaving bool
	IP6     netip.Addr
}

// Addr returns its address.
func (e *Endpoint) Addr() netip.Addr { return Join(e.IP, e.IP6) }

// State is all Services and slices. It is for one caller at a time.
type State struct {
	services map[Name]*Service
	slices   map[Name]*Slice
	of       map[Name][]*Slice // by their Service
	named    uint64            // counts changes of names
	spreads  [2]spreads        // of the last plan of each family

	// Lists of the Services, nil after a change of one.
	ordered   []*Service    // the older ones first
	byAddress [2][]*Service // those with a cluster IP of each family, by that
}

// NewState returns an empty one.
func NewState() *State {
	return &State{services: map[Name]*Service{}, slices: map[Name]*Slice{}, of: map[Name][]*Slice{}}
}

// SetService takes a Service, or forgets it: s is nil.
func (st *State) SetService(name Name, s *Service) {
	st.ordered, st.byAddress = nil, [2][]*Service{}
	st.named++
	if s == nil {
		delete(st.services, name)
	} else {
		st.services[name] = s
	}
}

// SetSlice takes a slice, or forgets it: s is nil.
func (st *State) SetSlice(name Name, s *Slice) {
	if old := st.slices[name]; old != nil {
		owner := Name{old.Namespace, old.Service}
		rest := slices.DeleteFunc(st.of[owner], func(o *Slice) bool { return o == old })
		if len(rest) == 0 {
			delete(st.of, owner)
		} else {
			st.of[owner] = rest
		}
		delete(st.slices, name)
		st.renamed(owner)
	}
	if s != nil {
		st.slices[name] = s
		owner := Name{s.Namespace, s.Service}
		st.renamed(owner)
		st.of[owner] = append(st.of[owner], s)
	}
}

// HasSlice says whether a slice is known.
func (st *State) HasSlice(name Name) bool { return st.slices[name] != nil }

// IsReadyEndpoint reports whether a Service with a cluster IP sends new connections to the address.
func (st *State) IsReadyEndpoint(ip netip.Addr) bool {
	for _, s := range st.slices {
		if !s.Headless && slices.ContainsFunc(s.Endpoints, func(e Endpoint) bool { return e.Ready && e.Addr() == ip }) {
			return true
		}
	}
	return false
}

// renamed counts a change of a Service's endpoints, where they have names.
func (st *State) renamed(owner Name) {
	if s := st.services[owner]; s != nil && len(s.ClusterIPs()) == 0 {
		st.named++
	}
}

// inOrder lists all Services, those that were created first at the beginning.
func (st *State) inOrder() []*Service {
	if st.ordered == nil {
		st.ordered = make([]*Service, 0, len(st.services))
		for _, s := range st.services {
			st.ordered = append(st.ordered, s)
		}
		slices.SortFunc(st.ordered, func(a, b *Service) int {
			return cmp.Or(cmp.Compare(a.Created, b.Created), strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Name.Name, b.Name.Name))
		})
	}
	return st.ordered
}

// addressed are those of inOrder that have a cluster IP of the family, and the same by that address.
func (st *State) addressed(f nft.Family) (byAge, byAddress []*Service) {
	for _, s := range st.inOrder() {
		if s.clusterIP(f).IsValid() {
			byAge = append(byAge, s)
		}
	}
	if st.byAddress[f] == nil {
		st.byAddress[f] = slices.Clone(byAge)
		slices.SortStableFunc(st.byAddress[f], func(a, b *Service) int { return a.clusterIP(f).Compare(b.clusterIP(f)) })
	}
	return byAge, st.byAddress[f]
}

// Checks are the ports of all Services' Check.
func (st *State) Checks() map[uint16]Name {
	ports := map[uint16]Name{}
	for name, s := range st.services {
		if s.Check != 0 {
			ports[s.Check] = name
		}
	}
	return ports
}

// ReadyOn is how many ready endpoints a Service has on a node. A pod with two addresses counts once.
func (st *State) ReadyOn(node string, service Name) int {
	found := [2]map[netip.Addr]bool{{}, {}}
	for _, slice := range st.of[service] {
		for i := range slice.Endpoints {
			if e := &slice.Endpoints[i]; e.Ready && e.Node == node {
				found[nft.FamilyOf(e.Addr())][e.Addr()] = true
			}
		}
	}
	return max(len(found[nft.IPv4]), len(found[nft.IPv6]))
}

// TakeServices replaces all Services by those of another State.
func (st *State) TakeServices(from *State) {
	st.services, st.ordered, st.byAddress = from.services, nil, [2][]*Service{}
	st.named++
}

// TakeSlices replaces all slices by those of another State.
func (st *State) TakeSlices(from *State) {
	st.slices, st.of = from.slices, from.of
	st.named++
}
