package netsync

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/host/problem"
	"github.com/shepherd-project/shepherd/agent/network/address"
	"github.com/shepherd-project/shepherd/agent/upstream/events"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/vipstate"
)

// VIPConfig configures VIPs.
type VIPConfig struct {
	NodeName string
	Keeper   address.Config
	Events   *events.Recorder
	Problems *problem.Set
	// Nodes returns all Nodes.
	Nodes func() (nodes []*corev1.Node, synced bool)
	// Unacknowledged is heartbeat.Sender.Unacknowledged, and FollowServer is that of nodewatch.Watcher.
	Unacknowledged func() time.Duration
	FollowServer   func()
	Logger         hclog.Logger
}

// VIPs announces the load balancer addresses that this node owns. It is safe for concurrent use.
type VIPs struct {
	cfg    VIPConfig
	keeper *address.Keeper

	mu      sync.Mutex
	all     map[netip.Addr]assignment               // nil until the Services are listed
	owners  map[netip.Addr][]corev1.ObjectReference // the Services of each VIP that this node owns
	proxy   Proxy                                   // nil until SetProxy
	members map[string][]netip.Addr                 // see recordMembersLocked
	oldest  []netip.Addr
	// suspects are the nodes that have stopped responding to this node's probes.
	suspects map[string]bool
	// involved is set if this node is the owner or the standby of a VIP.
	involved, isolated, stopped bool
	// expectsSuccessor is set at a restart, if another node would get the VIPs should that fail.
	expectsSuccessor bool
}

// assignment is what the leader has decided about a VIP.
type assignment struct {
	vipstate.Failover
	owner   string
	mine    bool
	ingress bool // the ingress proxy serves it
}

// NewVIPs opens the record of the node's VIPs. A Syncer runs them.
func NewVIPs(cfg VIPConfig) (*VIPs, error) {
	keeper, err := address.New(cfg.Keeper)
	if err != nil {
		return nil, err
	}
	v := &VIPs{cfg: cfg, keeper: keeper}
	keeper.Trouble, keeper.HandedOver = v.warn, v.handedOver
	return v, nil
}

// warn records an event on each Service whose VIP this node cannot announce. Their status shows
// the VIP, but clients reach nothing there, or another machine.
func (v *VIPs) warn(ip netip.Addr, cause string) {
	v.mu.Lock()
	services := v.owners[ip]
	v.mu.Unlock()
	for _, s := range services {
		v.cfg.Events.Object(s, corev1.EventTypeWarning, "AddressNotTaken", fmt.Sprintf("Node %s cannot announce VIP %s: %s", v.cfg.NodeName, ip, cause))
	}
}

// vipTable holds the load balancer VIPs by Service. It is for one goroutine.
type vipTable struct {
	node     string
	vips     map[types.UID]map[netip.Addr]assignment
	services map[types.UID]corev1.ObjectReference
}

func newVIPTable(node string) *vipTable {
	return &vipTable{node: node, vips: map[types.UID]map[netip.Addr]assignment{}, services: map[types.UID]corev1.ObjectReference{}}
}

// set applies a Service, and reports whether that changes anything. A VIP without an owner is released.
func (h *vipTable) set(s *corev1.Service, deleted bool) (changed bool) {
	vips := map[netip.Addr]assignment{}
	if owner := s.Annotations[wire.AnnotationVIPOwner]; owner != "" && !deleted {
		for _, ingress := range s.Status.LoadBalancer.Ingress {
			if ip, err := netip.ParseAddr(ingress.IP); err == nil && !ip.Is4In6() && ip.Zone() == "" {
				vips[ip] = assignment{Failover: vipstate.Of(s), owner: owner, mine: owner == h.node,
					ingress: s.Namespace == wire.IngressNamespace && s.Name == wire.IngressService}
			}
		}
	}
	if maps.Equal(vips, h.vips[s.UID]) {
		return false
	}
	h.vips[s.UID] = vips
	h.services[s.UID] = corev1.ObjectReference{Kind: "Service", APIVersion: "v1", Namespace: s.Namespace, Name: s.Name, UID: s.UID}
	if len(vips) == 0 {
		delete(h.vips, s.UID)
		delete(h.services, s.UID)
	}
	return true
}

// owners returns the Services of each VIP that this node owns.
func (h *vipTable) owners() map[netip.Addr][]corev1.ObjectReference {
	owners := map[netip.Addr][]corev1.ObjectReference{}
	for uid, vips := range h.vips {
		for ip, a := range vips {
			if a.mine {
				owners[ip] = append(owners[ip], h.services[uid])
			}
		}
	}
	return owners
}

// merged returns the VIPs of all Services, and whether this node is the owner or the standby of any.
func (h *vipTable) merged() (all map[netip.Addr]assignment, involved bool) {
	all = map[netip.Addr]assignment{}
	for _, vips := range h.vips {
		for ip, a := range vips {
			if involved = involved || a.mine || a.Standby == h.node; !all[ip].mine { // Services may share one
				all[ip] = a
			}
		}
	}
	return all, involved
}

// applyVIPs claims and releases VIPs. The heartbeat is told first, because servers detect the loss
// of a VIP owner by its missing heartbeats.
func (w *Services) applyVIPs(h *vipTable) {
	all, involved := h.merged()
	w.cfg.Heartbeat.SetVIPOwner(involved)
	v := w.cfg.VIPs
	v.mu.Lock()
	defer v.mu.Unlock()
	watched := v.watchedOwnersLocked()
	v.all, v.owners, v.involved = all, h.owners(), involved
	if !slices.Equal(watched, v.watchedOwnersLocked()) {
		loop.Kick(w.cfg.Routes) // which chooses whom to probe
	}
	if involved {
		v.recordMembersLocked()
	}
	v.claimLocked()
}
