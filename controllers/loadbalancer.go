package controllers

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
)

// balancedBy is the source of events about load balancers' addresses.
const balancedBy = "service-controller"

// balancer is a service of type LoadBalancer, with what is decided about it.
type balancer struct {
	service *corev1.Service
	// ready are the nodes with a ready endpoint. anywhere: there is an endpoint that
	// belongs to no node, so every node reaches it equally well.
	ready    map[string]bool
	anywhere bool

	ip      netip.Addr // invalid: none
	holder  string
	trouble string // why it does not have the address that it should have
}

// loadBalancerController returns the load balancer controller. servers returns the HOST:PORT addresses of the
// API servers, which no Service gets; it may be nil.
func loadBalancerController(c *Config, servers func() (all, unfit []string), gatherAges gatherFunc) controller {
	st := &balancerState{servers: servers, gatherAges: gatherAges}
	return controller{
		name:    "load balancer",
		period:  c.ServicePeriod,
		kinds:   []string{resServices, resEndpointSlices, resNodes},
		affects: st.affects,
		gather:  st.gather,
		plan:    st.plan,
	}
}

// balancerState is the controller's state during one term.
type balancerState struct {
	servers    func() (all, unfit []string)
	gatherAges gatherFunc
	// balancing is set while load balancers exist. Only then are heartbeat ages needed.
	balancing bool
	// holding has the time since which each node has owned a VIP; see noteHolders.
	holding map[string]time.Time
}

// serverAddresses are the HOST:PORT addresses of the API servers.
type serverAddresses []string

func (st *balancerState) gather(ctx context.Context, w *world) {
	if st.servers != nil {
		all, _ := st.servers()
		w.gathered = serverAddresses(all)
	}
	if st.balancing {
		st.gatherAges(ctx, w)
	}
}

// plan gives each service of type LoadBalancer an address of the local
// network, and chooses a node that answers for this address. The nodes read from the
// services which addresses they have. On every node, the packet filter leads the address
// to the endpoints.
//
// An address that was given stays, even if the setting has changed, because others know
// it. It moves to another node only when its node is lost.
func (st *balancerState) plan(w *world) (*plan, error) {
	p := &plan{}
	all, external := w.balancers(p), w.externalServices()
	if len(all) > 0 && !st.balancing {
		p.again(time.Millisecond) // the next pass gets the ages of the nodes
	}
	if st.balancing = len(all) > 0; !st.balancing {
		w.tellContested(p, external, nil)
		return p, w.err
	}
	nodes := w.allNodes()
	w.findEndpoints(all)
	taken := w.takenAddresses(nodes)
	for _, s := range external {
		for _, ip := range externalAddresses(s) {
			taken[ip] = true
		}
	}
	assignAddresses(all, w.config.LoadBalancerRange, taken)
	w.tellContested(p, external, all)
	st.noteHolders(w, all)
	nameHolders(all, st.holders(w, p, nodes))
	for _, b := range all {
		p.add(w.settleBalancer(b))
		if b.trouble != "" {
			p.add(w.trouble(b.service, report{source: balancedBy, reason: "SyncLoadBalancerFailed", message: b.trouble}))
			p.again(eventRepeat)
		}
	}
	return p, w.err
}

// affects plans all of them together, because they share addresses and nodes.
func (st *balancerState) affects(i *impact) {
	matters := st.balancing
	switch i.key.Resource {
	case resServices:
		matters = slices.ContainsFunc(versions[*corev1.Service](i), index.IsExternal)
	case resEndpointSlices:
		matters = matters && slices.ContainsFunc(versions[*discoveryv1.EndpointSlice](i), func(s *discoveryv1.EndpointSlice) bool {
			return i.index().Has(serviceOf(s), index.External)
		})
	}
	if matters {
		i.add(everything)
	}
}

// balancers are the services that get their addresses from this controller. Services
// that had another type before lose what it gave them.
func (w *world) balancers(p *plan) (all []*balancer) {
	for _, s := range find[*corev1.Service](w, index.External) {
		if !concernsBalancers(s) || s.DeletionTimestamp != nil {
			continue
		}
		current := currentAddress(s)
		_, given := s.Annotations[resource.AnnotationHolder]
		switch {
		case s.Spec.Type != corev1.ServiceTypeLoadBalancer:
			p.add(updateBalancer(&balancer{service: s}))
		case s.Spec.LoadBalancerClass != nil, current.IsValid() && !given && !poolContains(w.config.LoadBalancerRange, current):
			// Another controller takes care of it.
		default:
			all = append(all, &balancer{service: s})
		}
	}
	return all
}

// concernsBalancers reports whether this controller has to look at the service.
func concernsBalancers(s *corev1.Service) bool {
	_, given := s.Annotations[resource.AnnotationHolder]
	return given || s.Spec.Type == corev1.ServiceTypeLoadBalancer
}

// findEndpoints notes on which nodes the services have ready endpoints.
func (w *world) findEndpoints(all []*balancer) {
	for _, b := range all {
		b.ready = map[string]bool{}
		for _, slice := range find[*discoveryv1.EndpointSlice](w, slicesOfService(keyOf(b.service))) {
			b.addEndpoints(slice)
		}
	}
}

func (b *balancer) addEndpoints(slice *discoveryv1.EndpointSlice) {
	for i := range slice.Endpoints {
		switch e := &slice.Endpoints[i]; {
		case !ptr.Deref(e.Conditions.Ready, true):
		case e.NodeName == nil:
			b.anywhere = true
		default:
			b.ready[*e.NodeName] = true
		}
	}
}

// takenAddresses are those of machines: requests to them must not go to a service.
func (w *world) takenAddresses(nodes []*corev1.Node) map[netip.Addr]bool {
	taken := map[netip.Addr]bool{}
	for _, ip := range w.config.Reserved {
		taken[ip] = true
	}
	for _, server := range gatheredAs[serverAddresses](w) {
		if address, err := netip.ParseAddrPort(server); err == nil { // one with a name has no agent beside it to ask
			taken[address.Addr().Unmap()] = true
		}
	}
	for _, node := range nodes {
		for _, a := range node.Status.Addresses {
			if ip, err := netip.ParseAddr(a.Address); err == nil {
				taken[ip] = true
			}
		}
	}
	return taken
}

// settleBalancer writes the decision into the service, with an event if the address or
// its node has changed.
func (w *world) settleBalancer(b *balancer) *change {
	c := updateBalancer(b)
	if len(c.ops) == 0 {
		return c
	}
	if b.ip.IsValid() && b.ip != currentAddress(b.service) {
		w.tell(c, b.service, report{source: balancedBy, reason: "IPAllocated", message: fmt.Sprintf("Assigned IP %s", b.ip)})
	}
	if b.holder != "" && b.holder != b.service.Annotations[resource.AnnotationHolder] {
		w.tell(c, b.service, report{source: balancedBy, reason: "nodeAssigned", message: fmt.Sprintf("announcing from node %q", b.holder)})
	}
	return c
}

// updateBalancer plans the service with its address and node. The change is empty if
// the service has them already.
func updateBalancer(b *balancer) *change {
	updated := b.service.DeepCopy()
	updated.Status.LoadBalancer.Ingress = nil
	if b.ip.IsValid() {
		updated.Status.LoadBalancer.Ingress = []corev1.LoadBalancerIngress{{IP: b.ip.String(), IPMode: ptr.To(corev1.LoadBalancerIPModeVIP)}}
	}
	delete(updated.Annotations, resource.AnnotationHolder)
	if b.ip.IsValid() {
		if updated.Annotations == nil {
			updated.Annotations = map[string]string{}
		}
		updated.Annotations[resource.AnnotationHolder] = b.holder // empty: no node can have it yet
	}
	c := &change{}
	if !apiequality.Semantic.DeepEqual(b.service, updated) {
		c.update(b.service, updated)
	}
	return c
}
