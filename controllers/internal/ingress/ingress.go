// Package ingress is the leader's part of the built-in proxy. It creates the classes, chooses the
// ingress nodes, records what each namespace may use, and writes status and events. The routing
// table itself is computed by each ingress node, with the same function (api/ingress).
//
// All objects are planned together, because they compete for host names and ports. A pass decodes and builds
// only what has changed since the last one (input.go). Until an object
// names one of the proxy's classes, or the cluster has a VIP, the controller reads no Node or Secret, and
// no Service but its own.
package ingress

import (
	"cmp"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	gatewayv1 "sigs.k8s.io/gateway-api/apis/v1"

	routes "github.com/shepherd-project/shepherd/api/ingress"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/lentports"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/endpointslice"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

const eventSource = "ingress-controller"

// Resources of the Gateway API. Their CRDs have the same names.
const (
	gatewayClasses  = res.GatewayClasses
	gateways        = res.Gateways
	httpRoutes      = res.HTTPRoutes
	referenceGrants = "referencegrants." + gatewayv1.GroupName
)

func otherRouteResources() (all []string) {
	for _, name := range routes.OtherRouteResources() {
		all = append(all, name+"."+gatewayv1.GroupName)
	}
	return all
}

// Controller returns the ingress controller.
func Controller(c *config.Config) plan.Controller {
	st := &controller{last: &routes.Result{}}
	return plan.Controller{
		Name:   "ingress",
		Period: c.ServicePeriod,
		Kinds: append(otherRouteResources(), res.Ingresses, res.IngressClasses, res.CRDs,
			gatewayClasses, gateways, httpRoutes, referenceGrants,
			res.Services, res.EndpointSlices, res.Secrets, res.ConfigMaps, res.Namespaces, res.Nodes, res.Pods),
		Kicks:         st.kicks,
		Affects:       st.affects,
		SkipAdmission: true,
		Plan:          st.plan,
	}
}

// controller holds the state of one term: caches, and what the last pass has read.
type controller struct {
	// active is set while the proxy or the VIP is in use, and verifying while hand-written endpoints are.
	active, verifying atomic.Bool

	last      *routes.Result
	addresses map[string]bool // of hand-written endpoints
	// cache is nil during a pass, and after one that could not read an object.
	cache *cache
}

// pass is one run of the planner.
type pass struct {
	*plan.World
	*cache
	plan   *plan.Plan
	input  *routes.Input
	result *routes.Result
	front  front
}

func (st *controller) plan(w *plan.World) (*plan.Plan, error) {
	p := &pass{World: w, cache: st.cache, plan: &plan.Plan{}}
	st.cache = nil
	if p.cache == nil {
		p.cache = newCache()
	}
	p.result = p.build()
	st.last, st.addresses = p.result, p.grantAddresses()

	active := p.result.InUse() || len(p.result.Recorded) > 0 || len(p.copies) > 0 || p.hasClusterVIP()
	wasActive, wasVerifying := st.active.Swap(active), st.verifying.Swap(len(st.addresses) > 0)
	if active && !wasActive || len(st.addresses) > 0 && !wasVerifying {
		p.plan.RequeueAfter(time.Millisecond) // changes during this pass were no kicks
	}
	p.planClasses()
	if active {
		// The records outlast the marks on the nodes. So without records no Node needs to be read.
		if settled := p.planNodes(); settled || len(p.result.Table.Listeners) > 0 {
			p.planGrants()
		}
		p.planVIP()
		p.planCopies()
	}
	p.planIngresses()
	p.planGatewayAPI()
	if w.Err == nil {
		st.cache = p.cache
	}
	return p.plan, w.Err
}

func (st *controller) kicks(e fsm.Event) bool {
	switch key := e.Object.Key; key.Resource {
	case res.Pods:
		return st.verifying.Load()
	case res.ConfigMaps:
		return isRecord(key)
	case res.Services, res.EndpointSlices, res.Secrets, res.Namespaces, res.Nodes:
		return st.active.Load()
	}
	return true
}

func isRecord(key fsm.Key) bool {
	return key.Namespace == wire.IngressNamespace && strings.HasPrefix(key.Name, wire.IngressGrantsName(""))
}

func (st *controller) affects(i *plan.Impact) {
	if st.kicks(i.Event) && st.matters(i) {
		i.Add(plan.Everything)
	}
}

func (st *controller) matters(i *plan.Impact) bool {
	name := routes.Name{Namespace: i.Key.Namespace, Name: i.Key.Name}
	switch i.Key.Resource {
	case res.Ingresses:
		return slices.ContainsFunc(plan.Versions[*networkingv1.Ingress](i), func(in *networkingv1.Ingress) bool {
			class := plan.Lookup[*networkingv1.IngressClass](i.World, res.IngressClasses, "", routes.ClassName(in))
			return class != nil && class.Spec.Controller == wire.IngressController
		})
	case res.CRDs:
		return strings.HasSuffix(name.Name, "."+gatewayv1.GroupName)
	case res.Services:
		if st.last.Services.Has(name) || name == vipName {
			return true
		}
		return len(st.last.Gateways) > 0 && slices.ContainsFunc(plan.Versions[*corev1.Service](i), lentports.Borrows)
	case res.Secrets:
		return st.last.Secrets.Has(name) || isCopy(i.Key)
	case res.EndpointSlices:
		return name == vipName || slices.ContainsFunc(plan.Versions[*discoveryv1.EndpointSlice](i), func(s *discoveryv1.EndpointSlice) bool {
			service := routes.Name{Namespace: s.Namespace, Name: s.Labels[discoveryv1.LabelServiceName]}
			return routes.IsHandWritten(s) && st.last.Services.Has(service)
		})
	case res.Pods:
		return slices.ContainsFunc(plan.Versions[*corev1.Pod](i), func(pod *corev1.Pod) bool {
			return slices.ContainsFunc(endpointslice.PodAddresses(pod), func(ip string) bool { return st.addresses[ip] })
		})
	case res.Namespaces:
		return len(st.last.Gateways) > 0 || name.Name == wire.IngressNamespace || i.World.View.Get(i.Key) == nil
	case res.Nodes:
		n := plan.Versions[*corev1.Node](i)
		return len(n) < 2 || summarize(n[0]) != summarize(n[1]) || !maps.Equal(routes.EvidenceOf(n[0]), routes.EvidenceOf(n[1]))
	}
	return true
}

// planClasses creates the built-in classes. A class of that name that exists is left as it is.
func (p *pass) planClasses() {
	class := plan.Lookup[*networkingv1.IngressClass](p.World, res.IngressClasses, "", wire.IngressClass)
	if class == nil {
		class = &networkingv1.IngressClass{ObjectMeta: metav1.ObjectMeta{Name: wire.IngressClass}, Spec: networkingv1.IngressClassSpec{Controller: wire.IngressController}}
		p.PrepareForCreate(class)
		p.plan.Add((&plan.Change{}).Create(class))
	} else if problem := p.result.Settings.Problem; problem != nil {
		p.warn(class, problem)
	}
	if p.hasGatewayAPI() && p.View.Get(fsm.Key{Resource: gatewayClasses, Name: wire.IngressClass}) == nil {
		p.createGatewayClass()
	}
}

func (p *pass) warn(about plan.Object, problem *routes.Problem) {
	p.plan.Add(p.WarnBlocked(about, plan.Event{Source: eventSource, Reason: problem.Reason, Message: problem.Message}))
}

// addressTimeout is how long a new Ingress may wait for the proxies before it gets a warning.
const addressTimeout = 30 * time.Second

func (p *pass) planIngresses() {
	for _, r := range p.result.Ingresses {
		var addresses []string
		if len(r.Ports) > 0 {
			var published []string
			for _, in := range r.Object.Status.LoadBalancer.Ingress {
				published = append(published, in.IP)
			}
			addresses = p.front.addresses(published, r.Ports...)
			if p.front.vipProblem != nil {
				p.warn(r.Object, p.front.vipProblem)
			}
			if problem := p.front.portProblem(r.Ports...); problem != nil {
				p.warn(r.Object, problem)
			} else if len(addresses) == 0 {
				p.awaitAddress(r.Object)
			}
		}
		p.plan.Add(setIngressAddresses(r.Object, addresses))
		for _, problem := range r.Problems {
			if _, ordered := r.Object.Annotations[wire.AnnotationIssuer]; ordered && problem.Reason == routes.ReasonCertificate {
				continue // the issuer reports its progress
			}
			p.warn(r.Object, &problem)
		}
	}
}

// awaitAddress warns about an Ingress that no node serves, unless the proxies may still be starting.
func (p *pass) awaitAddress(in *networkingv1.Ingress) {
	if left := addressTimeout - p.Elapsed(in.CreationTimestamp.Time); left > 0 && len(p.front.nodes) > 0 {
		p.plan.RequeueAfter(left)
	} else if !p.front.starting {
		p.warn(in, p.front.waitProblem())
	}
}

func setIngressAddresses(in *networkingv1.Ingress, addresses []string) *plan.Change {
	c := &plan.Change{}
	if slices.EqualFunc(in.Status.LoadBalancer.Ingress, addresses, func(a networkingv1.IngressLoadBalancerIngress, b string) bool { return cmp.Or(a.Hostname, a.IP) == b }) {
		return c
	}
	updated := in.DeepCopy()
	updated.Status.LoadBalancer.Ingress = nil
	for _, address := range addresses {
		updated.Status.LoadBalancer.Ingress = append(updated.Status.LoadBalancer.Ingress, networkingv1.IngressLoadBalancerIngress{IP: address})
	}
	return c.Update(in, updated)
}
