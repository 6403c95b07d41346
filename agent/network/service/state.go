// Package service compiles Services to the nftables rules of one node, as kube-proxy does.
//
// State holds the fields of Services and EndpointSlices that the node needs. Make is a pure function from
// it to a Plan, which package nft writes.
//
// A frontend (Front) is an address, a protocol and a port: of a cluster IP, an external IP, a node port on
// each of the node's addresses, or a pod's host port. Each frontend has a list of backends (Target).
// Traffic policies, terminating endpoints and unreachable nodes change these lists, not the rules. No rule
// belongs to one Service, so ten thousand Services are as fast as one, for packets and for updates. TCP,
// UDP and SCTP are treated alike; SCTP needs CONFIG_NF_CT_PROTO_SCTP in the kernel.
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

// Service is the compact form of a Service.
type Service struct {
	Name
	// Created is the creation time in Unix seconds. If two Services want the same external address and
	// port, the older one wins.
	Created int64
	// ClusterIP and ClusterIP6 are invalid if it has none of IPv4 or of IPv6.
	ClusterIP, ClusterIP6 netip.Addr
	Alias                 string       // spec.externalName
	Balancers             []netip.Addr // addresses of the load balancer
	// Callers is spec.loadBalancerSourceRanges. Nil admits all clients.
	Callers []netip.Prefix
	// BalancerSources are the load balancer's own addresses, if there are Callers. One outside the cluster may
	// forward to the node ports from those, and check their health.
	BalancerSources []netip.Prefix
	External        []netip.Addr // spec.externalIPs
	Ports           []Port
	// Sticky is set for ClientIP session affinity.
	Sticky bool
	// StickySeconds is how long a session lasts after its latest connection. With 0 there are no
	// sessions, and only the hash of the client IP counts.
	StickySeconds uint32
	// InternalLocal and ExternalLocal are set if the respective traffic policy is Local.
	InternalLocal, ExternalLocal bool
	// Check is spec.healthCheckNodePort, or 0.
	Check uint16
	// Served is set if the cluster IP gets no DNAT, because a process of each node or another proxy serves
	// it.
	Served bool
	// API is where the cluster's VIP serves the API. Only the ingress Service can have it.
	API netip.AddrPort

	// Primary is the family of spec.clusterIP.
	Primary nft.Family

	// VIPs are the addresses that the leader has given to the node VIPOwner, also if another proxy serves them.
	VIPs     []netip.Addr
	VIPOwner string
	// AtNodes is set for a load balancer at the nodes' own addresses; see Node.Balancers.
	AtNodes bool
	// Borrowed are its ports at the cluster's VIP.
	Borrowed []Front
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
	if f == nft.IPv6 {
		return s.ClusterIP6
	}
	return s.ClusterIP
}

func (s *Service) balancers(f nft.Family) []netip.Addr { return Of(f, s.Balancers) }
func (s *Service) external(f nft.Family) []netip.Addr  { return Of(f, s.External) }

// Port is one of a Service. Those of pods are kept on disk, too.
type Port struct {
	Name     string `json:"name,omitempty"`
	Protocol uint8  `json:"protocol"` // of IP
	Port     uint16 `json:"port"`
	NodePort uint16 `json:"nodePort,omitempty"`
}

// Slice is the compact form of an EndpointSlice.
type Slice struct {
	Name
	Service   string
	Ports     []Port // without node ports
	Endpoints []Endpoint
	// Headless is set if the slice is used only for DNS.
	Headless bool
}

// Endpoint is one address of a slice.
type Endpoint struct {
	IP       netip.Addr
	Node     string // "": not known
	Hostname string // "": none
	Hints    *Hints // nil: none
	Ready    bool
	// Leaving marks an endpoint that is terminating but still serves. It is used if none is ready.
	Leaving bool
	// Avoided marks an endpoint that serves on a node which seems lost. It keeps only its Hostname.
	Avoided bool
}

// State is all Services and slices. It is not safe for concurrent use.
type State struct {
	services        map[Name]*Service
	slices          map[Name]*Slice
	slicesByService map[Name][]*Slice // by their Service
	dnsVersion      uint64            // see Named
	slots           [2]slotCache      // of the last plan of each family

	// Lists of the Services, nil after a change of one.
	ordered   []*Service    // the older ones first
	byAddress [2][]*Service // those with a cluster IP of each family, by that
}

// NewState returns an empty one.
func NewState() *State {
	return &State{services: map[Name]*Service{}, slices: map[Name]*Slice{}, slicesByService: map[Name][]*Slice{}}
}

// SetService stores a Service, or deletes it if s is nil.
func (st *State) SetService(name Name, s *Service) {
	st.ordered, st.byAddress = nil, [2][]*Service{}
	st.dnsVersion++
	if s == nil {
		delete(st.services, name)
	} else {
		st.services[name] = s
	}
}

// SetSlice stores a slice, or deletes it if s is nil.
func (st *State) SetSlice(name Name, s *Slice) {
	if old := st.slices[name]; old != nil {
		owner := Name{old.Namespace, old.Service}
		rest := slices.DeleteFunc(st.slicesByService[owner], func(o *Slice) bool { return o == old })
		if len(rest) == 0 {
			delete(st.slicesByService, owner)
		} else {
			st.slicesByService[owner] = rest
		}
		delete(st.slices, name)
		st.endpointsChanged(owner)
	}
	if s != nil {
		st.slices[name] = s
		owner := Name{s.Namespace, s.Service}
		st.endpointsChanged(owner)
		st.slicesByService[owner] = append(st.slicesByService[owner], s)
	}
}

// HasSlice reports whether a slice is known.
func (st *State) HasSlice(name Name) bool { return st.slices[name] != nil }

// IsReadyEndpoint reports whether a Service with a cluster IP sends new connections to the address.
func (st *State) IsReadyEndpoint(ip netip.Addr) bool {
	for _, s := range st.slices {
		if !s.Headless && slices.ContainsFunc(s.Endpoints, func(e Endpoint) bool { return e.Ready && e.IP == ip }) {
			return true
		}
	}
	return false
}

// endpointsChanged advances dnsVersion if the Service exists, because then its endpoints are DNS records.
func (st *State) endpointsChanged(owner Name) {
	if st.services[owner] != nil {
		st.dnsVersion++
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

// withClusterIP returns the Services that have a cluster IP of the family, sorted by age and by address.
func (st *State) withClusterIP(f nft.Family) (byAge, byAddress []*Service) {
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

// Checks maps each health check node port to its Service.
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
	for _, slice := range st.slicesByService[service] {
		for i := range slice.Endpoints {
			if e := &slice.Endpoints[i]; e.Ready && e.Node == node {
				found[nft.FamilyOf(e.IP)][e.IP] = true
			}
		}
	}
	return max(len(found[nft.IPv4]), len(found[nft.IPv6]))
}

// TakeServices replaces all Services by those of another State.
func (st *State) TakeServices(from *State) {
	st.services, st.ordered, st.byAddress = from.services, nil, [2][]*Service{}
	st.dnsVersion++
}

// TakeSlices replaces all slices by those of another State.
func (st *State) TakeSlices(from *State) {
	st.slices, st.slicesByService = from.slices, from.slicesByService
	st.dnsVersion++
}
