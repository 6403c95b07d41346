// Package loadbalancer allocates a VIP of each of its IP families to each Service of type LoadBalancer,
// and assigns them an owner node. It plans all of them together, and also warns about conflicts of external IPs.
//
// An allocated VIP stays when the pool changes, because clients depend on it. If its owner is lost,
// the same VIP fails over. Only Services of one namespace can share a VIP: serving port 80 of an
// address is enough to get certificates for its DNS names.
//
// Where nodes have the load balancer role, Services get those nodes' own addresses instead of a VIP.
// A Service without either can borrow ports of the cluster's VIP.
package loadbalancer

import (
	"cmp"
	"context"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/lbstatus"
	"github.com/shepherd-project/shepherd/api/wire/lentports"
	"github.com/shepherd-project/shepherd/api/wire/vipstate"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/endpointslice"
	"github.com/shepherd-project/shepherd/controllers/internal/nodeutil"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

// eventSource is the source of events about load balancers' addresses.
const eventSource = "service-controller"

// cloudFinalizer is on a Service for which a cloud controller creates a load balancer.
const cloudFinalizer = "service.kubernetes.io/load-balancer-cleanup"

// balancer is one IP family of a service of type LoadBalancer, with what is decided about it.
type balancer struct {
	service *corev1.Service
	family  corev1.IPFamily
	// able, if not nil, are those of the eligible nodes that can own a VIP of this family.
	able map[string]bool
	// ready are the nodes with a ready endpoint. anywhere: there is an endpoint that
	// belongs to no node, so every node reaches it equally well.
	ready    map[string]bool
	anywhere bool
	// forwarded is set if there is an endpoint to which other nodes can forward.
	forwarded bool
	ranks     map[string]rank // of all nodes
	failover  vipstate.Failover

	reserved netip.Addr // for this Service alone; see reserveClusterVIP

	offered netip.Addr // in an earlier pass, whose command may still be applied
	ip      netip.Addr // invalid: none
	owner   string
	problem string // why it does not have the address that it should have

	verdict   lbstatus.Verdict  // of other nodes' probes, on its present owner
	condition *metav1.Condition // that records the verdict; nil: none
}

// Controller returns the load balancer controller. servers returns the HOST:PORT addresses of the
// API servers, which no Service gets; it may be nil.
func Controller(c *config.Config, servers func() (all, unfit []string), gatherAges plan.GatherFunc) plan.Controller {
	st := &controller{servers: servers, gatherAges: gatherAges}
	return plan.Controller{
		Name:    "load balancer",
		Period:  c.ServicePeriod,
		Kinds:   []string{res.Services, res.EndpointSlices, res.Nodes, res.Namespaces},
		Affects: st.affects,
		Gather:  st.gather,
		Plan:    st.plan,
	}
}

// controller holds the state of one term.
type controller struct {
	servers    func() (all, unfit []string)
	gatherAges plan.GatherFunc
	// balancing is set while load balancers exist. Only then are heartbeat ages needed.
	balancing bool
	leases    nodeutil.VIPLeases
	// offers are the new VIPs of the last pass. A command can wait for a webhook during many passes,
	// and no other Service may get its VIP meanwhile.
	offers map[serviceVersion]netip.Addr
	// failedAt holds the owners at which each VIP has been unreachable; see failedOwners.
	failedAt map[netip.Addr]map[string]time.Time
}

type serviceVersion struct {
	uid             types.UID
	resourceVersion string
	family          corev1.IPFamily
}

// allocate assigns the VIPs, and repeats each offer until its Service changes.
func (st *controller) allocate(all []*balancer, ranges config.AddressRanges, taken map[netip.Addr]bool) {
	version := func(b *balancer) serviceVersion {
		return serviceVersion{b.service.UID, b.service.ResourceVersion, b.family}
	}
	for _, b := range all {
		b.offered = st.offers[version(b)]
	}
	assignAddresses(all, ranges, taken)
	st.offers = map[serviceVersion]netip.Addr{}
	for _, b := range all {
		if b.ip != b.current() {
			st.offers[version(b)] = b.ip
		}
	}
}

// serverAddresses are the HOST:PORT addresses of the API servers.
type serverAddresses []string

func (st *controller) gather(ctx context.Context, w *plan.World) {
	if st.servers != nil {
		all, _ := st.servers()
		w.Gathered = serverAddresses(all)
	}
	if st.balancing {
		st.gatherAges(ctx, w)
	}
}

// plan allocates a VIP to each Service of type LoadBalancer, and chooses the node that announces
// it. Nodes read their VIPs from the Services. On every node, nftables forwards the VIP to the
// endpoints.
func (st *controller) plan(w *plan.World) (*plan.Plan, error) {
	p := &plan.Plan{}
	all, external := balancers(w, p), externalServices(w)
	if len(all) > 0 && !st.balancing {
		p.RequeueAfter(time.Millisecond) // the next pass gets the ages of the nodes
	}
	if st.balancing = len(all) > 0; !st.balancing {
		warnExternalIPConflicts(w, p, external, nil)
		return p, w.Err
	}
	nodes := w.AllNodes()
	findEndpoints(w, all)
	all, atNodes := splitByAddresses(p, all, nodes)
	taken := takenAddresses(w, nodes)
	reserveClusterVIP(w.Config.VIP.Addr(), all, taken)
	for _, s := range external {
		for _, ip := range externalAddresses(s) {
			taken[ip] = true
		}
	}
	st.allocate(all, w.Config.LoadBalancerRange, taken)
	all = lendPorts(w, p, all, nodes)
	warnExternalIPConflicts(w, p, external, all)
	st.leases.Update(w, nodes)
	st.rankNodes(w, all, nodes)
	fit := st.eligibleOwners(w, p, nodes)
	requireIPv6(all, nodes, fit)
	st.avoidUnreachable(w, all, nodes, fit)
	assignOwners(all, fit)
	recordVerdicts(w, all)
	planNodeAddresses(w, p, atNodes, nodes, fit)
	for len(all) > 0 {
		service := all[0].service
		vips := all[:len(endpointslice.Types(service))]
		all = all[len(vips):]
		p.Add(syncService(w, vips))
		if problem := cmp.Or(vips[0].problem, vips[len(vips)-1].problem); problem != "" {
			p.Add(w.WarnBlocked(service, plan.Event{Source: eventSource, Reason: "SyncLoadBalancerFailed", Message: problem}))
			p.RequeueAfter(plan.EventRepeatInterval)
		}
	}
	return p, w.Err
}

// affects plans all of them together, because they share addresses and nodes.
func (st *controller) affects(i *plan.Impact) {
	matters := st.balancing
	switch i.Key.Resource {
	case res.Services:
		matters = slices.ContainsFunc(plan.Versions[*corev1.Service](i), index.IsExternal)
	case res.EndpointSlices:
		matters = matters && slices.ContainsFunc(plan.Versions[*discoveryv1.EndpointSlice](i), func(s *discoveryv1.EndpointSlice) bool {
			return i.Index().Has(endpointslice.ServiceOf(s), index.External)
		})
	}
	if matters {
		i.Add(plan.Everything)
	}
}

// balancers are the services that get their addresses from this controller, one after another for
// the families of each. Services that had another type before lose what it gave them.
func balancers(w *plan.World, p *plan.Plan) (all []*balancer) {
	for _, s := range plan.Find[*corev1.Service](w, index.External) {
		if s.DeletionTimestamp != nil && lentports.Borrows(s) {
			p.Add(updateService(s, nil)) // a finalizer must not make the loan last
		}
		if !concernsBalancers(s) || s.DeletionTimestamp != nil {
			continue
		}
		switch {
		case hasForeignStatus(s, w.Config.LoadBalancerRange) && !wire.ClusterVIP(s).IsValid():
			p.Add(release(s))
		case s.Spec.Type != corev1.ServiceTypeLoadBalancer:
			p.Add(updateService(s, nil))
		case s.Spec.LoadBalancerClass != nil:
			// Another controller takes care of it.
		default:
			for _, family := range endpointslice.Types(s) {
				all = append(all, &balancer{service: s, family: corev1.IPFamily(family)})
			}
		}
	}
	return all
}

// hasForeignStatus reports whether another controller has written the Service's load balancer status.
// This one writes an IP for each of the Service's families, and with them the annotation. A Service that
// has lost the annotation keeps an address of the pool.
func hasForeignStatus(s *corev1.Service, pool config.AddressRanges) bool {
	ingress := s.Status.LoadBalancer.Ingress
	_, given := s.Annotations[resource.AnnotationHolder]
	cloud := slices.Contains(s.Finalizers, cloudFinalizer)
	if lbstatus.UsesNodeAddresses(s) || lentports.Borrows(s) {
		return cloud
	}
	var families []corev1.IPFamily
	for _, in := range ingress {
		ip, err := netip.ParseAddr(in.IP)
		if err != nil || in.Hostname != "" || len(in.Ports) > 0 || ptr.Deref(in.IPMode, corev1.LoadBalancerIPModeVIP) != corev1.LoadBalancerIPModeVIP {
			return true
		}
		ownFamily := slices.Contains(endpointslice.Types(s), endpointslice.TypeOf(in.IP))
		if slices.Contains(families, wire.FamilyOf(ip)) || (cloud || !given || !ownFamily) && !poolContains(pool, ip) {
			return true
		}
		families = append(families, wire.FamilyOf(ip))
	}
	return cloud && len(ingress) == 0
}

// release removes the owner node from a Service that another controller has taken over, so that no
// node announces that controller's address.
func release(s *corev1.Service) *plan.Change {
	c := &plan.Change{}
	hasOwner := metav1.HasAnnotation(s.ObjectMeta, resource.AnnotationHolder) || metav1.HasAnnotation(s.ObjectMeta, vipstate.Annotation)
	if hasOwner || lentports.Borrows(s) {
		updated := s.DeepCopy()
		delete(updated.Annotations, resource.AnnotationHolder)
		delete(updated.Annotations, vipstate.Annotation)
		setConditions(updated, nil)
		if meta.RemoveStatusCondition(&updated.Status.Conditions, lentports.Condition) {
			status := &updated.Status.LoadBalancer
			status.Ingress = slices.DeleteFunc(status.Ingress, func(in corev1.LoadBalancerIngress) bool {
				return len(in.Ports) > 0 && ptr.Deref(in.IPMode, "") == corev1.LoadBalancerIPModeProxy // as lender.sync writes them
			})
		}
		c.Update(s, updated)
	}
	return c
}

// concernsBalancers reports whether this controller has to look at the service.
func concernsBalancers(s *corev1.Service) bool {
	_, given := s.Annotations[resource.AnnotationHolder]
	return given || s.Spec.Type == corev1.ServiceTypeLoadBalancer
}

// findEndpoints notes on which nodes the services have ready endpoints.
func findEndpoints(w *plan.World, all []*balancer) {
	for _, b := range all {
		b.ready = map[string]bool{}
		for _, slice := range plan.Find[*discoveryv1.EndpointSlice](w, endpointslice.OfService(plan.KeyOf(b.service))) {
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
			b.ready[*e.NodeName], b.forwarded = true, true
		}
	}
}

// takenAddresses are those of machines: requests to them must not go to a service.
func takenAddresses(w *plan.World, nodes []*corev1.Node) map[netip.Addr]bool {
	taken := map[netip.Addr]bool{}
	for _, ip := range w.Config.Reserved {
		taken[ip] = true
	}
	for _, server := range plan.GatheredAs[serverAddresses](w) {
		if address, err := netip.ParseAddrPort(server); err == nil { // a server with a host name is not resolved
			taken[address.Addr().Unmap()] = true
		}
	}
	for _, node := range nodes {
		for _, a := range wire.AddressesOf(node) {
			if ip, err := netip.ParseAddr(a.Address); err == nil {
				taken[ip] = true
			}
		}
	}
	return taken
}

// syncService writes the decisions about its VIPs into a service, with events if an address or
// their node has changed.
func syncService(w *plan.World, vips []*balancer) *plan.Change {
	service, owner := vips[0].service, ""
	c := updateService(service, vips)
	if len(c.Ops) == 0 {
		return c
	}
	var assigned []string
	for _, b := range vips {
		if owner = cmp.Or(owner, b.owner); b.ip.IsValid() && b.ip != b.current() {
			assigned = append(assigned, b.ip.String())
		}
	}
	if len(assigned) > 0 {
		w.RecordEvent(c, service, plan.Event{Source: eventSource, Reason: "IPAllocated", Message: "Assigned IP " + strings.Join(assigned, ", ")})
	}
	if owner != "" && owner != service.Annotations[resource.AnnotationHolder] {
		w.RecordEvent(c, service, plan.Event{Source: eventSource, Reason: "nodeAssigned", Message: fmt.Sprintf("announcing from node %q", owner)})
	}
	return c
}

// updateService plans the service with its addresses and node. The change is empty if
// the service has them already.
func updateService(service *corev1.Service, vips []*balancer) *plan.Change {
	updated := service.DeepCopy()
	status := &updated.Status.LoadBalancer
	status.Ingress = nil
	delete(updated.Annotations, resource.AnnotationHolder)
	delete(updated.Annotations, vipstate.Annotation)
	for _, b := range vips {
		if b.ip.IsValid() {
			status.Ingress = append(status.Ingress, corev1.LoadBalancerIngress{IP: b.ip.String(), IPMode: ptr.To(corev1.LoadBalancerIPModeVIP)})
			metav1.SetMetaDataAnnotation(&updated.ObjectMeta, resource.AnnotationHolder, b.owner) // empty: no node can have it yet
		}
		if b.failover.Standby != "" || b.failover.From != "" {
			metav1.SetMetaDataAnnotation(&updated.ObjectMeta, vipstate.Annotation, b.failover.String())
		}
	}
	setConditions(updated, vips)
	meta.RemoveStatusCondition(&updated.Status.Conditions, lentports.Condition)
	c := &plan.Change{}
	if !apiequality.Semantic.DeepEqual(service, updated) {
		c.Update(service, updated)
	}
	return c
}
