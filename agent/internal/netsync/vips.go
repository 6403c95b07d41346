package netsync

import (
	"fmt"
	"maps"
	"net/netip"
	"sync"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/agent/internal/events"
	"github.com/shepherd-project/shepherd/agent/network/address"
	"github.com/shepherd-project/shepherd/api/wire"
)

// VIPConfig configures VIPs.
type VIPConfig struct {
	NodeName string
	Keeper   address.Config
	Events   *events.Recorder
}

// VIPs announces the load balancer addresses that this node owns. It is safe for concurrent use.
type VIPs struct {
	cfg    VIPConfig
	keeper *address.Keeper

	mu     sync.Mutex
	owners map[netip.Addr][]corev1.ObjectReference // the Services of each VIP that this node owns
}

// NewVIPs opens the record of the node's VIPs. A Syncer runs them.
func NewVIPs(cfg VIPConfig) (*VIPs, error) {
	keeper, err := address.New(cfg.Keeper)
	if err != nil {
		return nil, err
	}
	v := &VIPs{cfg: cfg, keeper: keeper}
	keeper.Trouble = v.warn
	return v, nil
}

func (v *VIPs) setOwners(owners map[netip.Addr][]corev1.ObjectReference) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.owners = owners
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

// vipTable holds the load balancer VIPs by Service, and whether this node owns each. It is for one
// goroutine.
type vipTable struct {
	node     string
	claims   map[types.UID]map[netip.Addr]address.Claim
	services map[types.UID]corev1.ObjectReference // the Service of each claim
}

func newVIPTable(node string) *vipTable {
	return &vipTable{node: node, claims: map[types.UID]map[netip.Addr]address.Claim{}, services: map[types.UID]corev1.ObjectReference{}}
}

// set applies a Service, and reports whether that changes anything. A VIP without an owner is released.
func (h *vipTable) set(s *corev1.Service, deleted bool) (changed bool) {
	claims := map[netip.Addr]address.Claim{}
	if owner := s.Annotations[wire.AnnotationVIPOwner]; owner != "" && !deleted {
		for _, ingress := range s.Status.LoadBalancer.Ingress {
			if ip, err := netip.ParseAddr(ingress.IP); err == nil && !ip.Is4In6() && ip.Zone() == "" {
				claims[ip] = address.Claim{Mine: owner == h.node}
			}
		}
	}
	if maps.EqualFunc(claims, h.claims[s.UID], func(a, b address.Claim) bool { return a.Mine == b.Mine }) {
		return false
	}
	h.claims[s.UID] = claims
	h.services[s.UID] = corev1.ObjectReference{Kind: "Service", APIVersion: "v1", Namespace: s.Namespace, Name: s.Name, UID: s.UID}
	if len(claims) == 0 {
		delete(h.claims, s.UID)
		delete(h.services, s.UID)
	}
	return true
}

// owners returns the Services of each VIP that this node owns.
func (h *vipTable) owners() map[netip.Addr][]corev1.ObjectReference {
	owners := map[netip.Addr][]corev1.ObjectReference{}
	for uid, claims := range h.claims {
		for ip, claim := range claims {
			if claim.Mine {
				owners[ip] = append(owners[ip], h.services[uid])
			}
		}
	}
	return owners
}

// merged returns the claims of all Services, and whether this node owns any VIP.
func (h *vipTable) merged() (all map[netip.Addr]address.Claim, owner bool) {
	all = map[netip.Addr]address.Claim{}
	for _, claims := range h.claims {
		for ip, claim := range claims {
			claim.Mine = claim.Mine || all[ip].Mine // Services may share one
			all[ip], owner = claim, owner || claim.Mine
		}
	}
	return all, owner
}

// applyVIPs claims and releases VIPs. The heartbeat is told first, because servers detect the loss
// of a VIP owner by its missing heartbeats.
func (w *Services) applyVIPs(h *vipTable) {
	w.cfg.VIPs.setOwners(h.owners())
	claims, owner := h.merged()
	w.cfg.Heartbeat.SetVIPOwner(owner)
	w.cfg.VIPs.keeper.Set(claims)
}
