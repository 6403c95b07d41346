package agent

import (
	"fmt"
	"maps"
	"net/netip"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/agent/network/address"
	"github.com/shepherd-project/shepherd/api/wire"
)

// addressKeeper holds addresses for this machine.
type addressKeeper interface {
	Set(map[netip.Addr]address.Claim)
}

// addressClaims tells the heartbeat, too: it is by its silence that the servers know
// that the holder of an address is lost.
type addressClaims struct {
	keeper    *address.Keeper
	heartbeat *heartbeat
}

func (c addressClaims) Set(want map[netip.Addr]address.Claim) {
	holding := false
	for _, claim := range want {
		holding = holding || claim.Mine
	}
	c.heartbeat.hold(holding)
	c.keeper.Set(want)
}

// heldAddresses are the load balancers' addresses by Service, and what the node has to
// do about each. It is for one goroutine.
type heldAddresses struct {
	node     string
	claims   map[types.UID]map[netip.Addr]address.Claim
	services map[types.UID]corev1.ObjectReference // whose claims they are
}

func newHeldAddresses(node string) *heldAddresses {
	return &heldAddresses{node: node, claims: map[types.UID]map[netip.Addr]address.Claim{}, services: map[types.UID]corev1.ObjectReference{}}
}

// set takes a Service as it is now, and reports whether that changes anything. An
// address without a holder is let go.
func (h *heldAddresses) set(s *corev1.Service, deleted bool) (changed bool) {
	claims := map[netip.Addr]address.Claim{}
	if holder := s.Annotations[wire.AnnotationVIPOwner]; holder != "" && !deleted {
		for _, ingress := range s.Status.LoadBalancer.Ingress {
			if ip, err := netip.ParseAddr(ingress.IP); err == nil && ip.Is4() { // others are not given out here
				claims[ip] = address.Claim{Mine: holder == h.node}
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

// owners are the Services whose addresses this node should have.
func (h *heldAddresses) owners() map[netip.Addr][]corev1.ObjectReference {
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

// hold has the keeper hold the addresses, and remembers whose they are.
func (w *serviceWatch) hold(h *heldAddresses) {
	w.mu.Lock()
	w.holding = h.owners()
	w.mu.Unlock()
	h.tell(w.addresses)
}

// tellTrouble warns the Services whose address this node cannot take: they show it, and
// whoever calls there reaches nobody, or a stranger.
func (w *serviceWatch) tellTrouble(ip netip.Addr, why string) {
	w.mu.Lock()
	services := w.holding[ip]
	w.mu.Unlock()
	for _, s := range services {
		w.events.about(s, corev1.EventTypeWarning, "AddressNotTaken", fmt.Sprintf("Node %s cannot announce VIP %s: %s", w.node, ip, why))
	}
}

// tell gives the keeper all of it.
func (h *heldAddresses) tell(keeper addressKeeper) {
	all := map[netip.Addr]address.Claim{}
	for _, claims := range h.claims {
		for ip, claim := range claims {
			claim.Mine = claim.Mine || all[ip].Mine // Services may share one
			all[ip] = claim
		}
	}
	keeper.Set(all)
}
