package ingress

import (
	"cmp"
	"fmt"
	"maps"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/index"
	routes "github.com/shepherd-project/shepherd/api/ingress"
	"github.com/shepherd-project/shepherd/api/ingress/cowmap"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/endpointslice"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// planGrants writes one ConfigMap for each namespace that uses the proxy. Only this controller
// writes them, one pass after the other, and a pass reads them all. So no name is recorded twice for
// longer than until the next pass.
func (p *pass) planGrants() {
	if !p.NamespaceActive(wire.IngressNamespace) {
		return
	}
	namespaces := slices.AppendSeq(slices.Collect(maps.Keys(p.result.Grants)), maps.Keys(p.result.Recorded))
	slices.Sort(namespaces)
	for _, namespace := range slices.Compact(namespaces) {
		p.plan.Add(append(p.releaseIngresses(namespace), p.writeGrants(namespace))...)
	}
}

// releaseIngresses clears the addresses of the Ingresses that have left the proxy's classes. The
// record changes only after that, so a new leader does not forget one.
func (p *pass) releaseIngresses(namespace string) (changes []*plan.Change) {
	var left []string
	for name := range p.result.Recorded[namespace][routes.GrantedIngresses].Keys() {
		if !p.result.Grants[namespace][routes.GrantedIngresses].Has(name) {
			left = append(left, name)
		}
	}
	slices.Sort(left)
	for _, name := range left {
		if in := plan.Lookup[*networkingv1.Ingress](p.World, res.Ingresses, namespace, name); in != nil {
			changes = append(changes, setIngressAddresses(in, nil))
		}
	}
	return changes
}

func (p *pass) writeGrants(namespace string) *plan.Change {
	c, name, wanted := &plan.Change{}, wire.IngressGrantsName(namespace), p.result.Grants[namespace]
	if recorded, ok := p.result.Recorded[namespace]; ok && len(wanted) > 0 && maps.EqualFunc(wanted, recorded, cowmap.SameKeys) {
		return c
	}
	current := plan.Lookup[*corev1.ConfigMap](p.World, res.ConfigMaps, wire.IngressNamespace, name)
	if len(wanted) == 0 {
		return c.Delete(current, p.Now)
	}
	record := &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{Namespace: wire.IngressNamespace, Name: name}}
	if current != nil {
		record = current.DeepCopy()
	}
	metav1.SetMetaDataLabel(&record.ObjectMeta, wire.LabelIngress, wire.IngressGrants)
	if record.Data = wanted.Data(); current != nil {
		return c.Update(current, record)
	}
	p.PrepareForCreate(record)
	return c.IfNamespaceActive(wire.IngressNamespace).Create(record)
}

// maxAddresses limits the hand-written endpoints of one namespace, which must fit its record.
const maxAddresses = 5000

// grantAddresses verifies the hand-written endpoints of the proxy's backends, and returns them all.
// It replaces the result by a copy that grants the good ones.
func (p *pass) grantAddresses() map[string]bool {
	seen := map[string]bool{}
	granted := map[string]map[string]bool{} // by namespace
	for _, service := range p.handWrittenBackends() {
		if granted[service.Namespace] == nil {
			granted[service.Namespace] = map[string]bool{}
		}
		own, refused := granted[service.Namespace], ""
		for _, ip := range p.handWrittenAddresses(service) {
			seen[ip.String()] = true
			if why := p.verify(service.Namespace, ip, len(own)); why == "" {
				own[ip.String()] = true
			} else if refused == "" {
				refused = fmt.Sprintf("The ingress proxy sends no requests to the endpoint %s: %s", ip, why)
			}
		}
		if refused != "" {
			p.warn(p.input.Service(service), &routes.Problem{Reason: "EndpointRefused", Message: refused})
		}
	}
	maps.DeleteFunc(granted, func(_ string, addresses map[string]bool) bool { return len(addresses) == 0 })
	if len(granted) > 0 {
		p.result = new(*p.result)
		p.result.Grants = maps.Clone(p.result.Grants)
	}
	for namespace, addresses := range granted {
		grants := routes.Grants{wire.GrantedAddresses: cowmap.Of(addresses)}
		maps.Copy(grants, p.result.Grants[namespace])
		p.result.Grants[namespace] = grants
	}
	return seen
}

// handWrittenBackends returns the Services of the table that have a hand-written EndpointSlice, sorted.
func (p *pass) handWrittenBackends() (services []routes.Name) {
	if p.result.Backends.Len() == 0 {
		return nil
	}
	p.handWritten.Sync(p.View.List(res.EndpointSlices, ""), func(stored *fsm.Object) routes.Name {
		slice := decoder[*discoveryv1.EndpointSlice](p)(stored)
		if slice == nil || !routes.IsHandWritten(slice) {
			return routes.Name{}
		}
		return routes.Name{Namespace: slice.Namespace, Name: slice.Labels[discoveryv1.LabelServiceName]}
	})
	candidates := map[routes.Name]bool{}
	for _, service := range p.handWritten.Values() {
		if service.Name != "" && p.result.Services.Has(service) {
			candidates[service] = true
		}
	}
	if len(candidates) == 0 {
		return nil
	}
	for _, port := range p.result.Backends.All() {
		if candidates[port.Service] {
			delete(candidates, port.Service)
			services = append(services, port.Service)
		}
	}
	slices.SortFunc(services, func(a, b routes.Name) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	return services
}

func (p *pass) handWrittenAddresses(service routes.Name) (addresses []netip.Addr) {
	of := endpointslice.OfService(endpointslice.ServiceKey(service.Namespace, service.Name))
	for _, slice := range plan.Find[*discoveryv1.EndpointSlice](p.World, of) {
		if !routes.IsHandWritten(slice) {
			continue
		}
		if reduced := routes.ReduceSlice(slice); reduced != nil {
			for _, e := range reduced.Endpoints {
				addresses = append(addresses, e.Address.Addr())
			}
		}
	}
	return addresses
}

// metadataAddresses are those of clouds' metadata services that are not link-local.
var metadataAddresses = []netip.Addr{netip.MustParseAddr("100.100.100.200"), netip.MustParseAddr("168.63.129.16"), netip.MustParseAddr("fd00:ec2::254")}

// verify returns why a namespace may not send requests to an address, or "". granted counts those that it has.
func (p *pass) verify(namespace string, ip netip.Addr, granted int) string {
	if granted >= maxAddresses {
		return fmt.Sprintf("the namespace has more than %d hand-written endpoints", maxAddresses)
	}
	pods := slices.DeleteFunc(plan.Find[*corev1.Pod](p.World, index.Address(res.Pods, ip.String())), func(pod *corev1.Pod) bool {
		return pod.Spec.HostNetwork || podutil.Finished(pod)
	})
	cidrs := p.CIDRs()
	switch {
	case len(pods) > 0 && !slices.ContainsFunc(pods, func(pod *corev1.Pod) bool { return pod.Namespace != namespace }):
		return ""
	case len(pods) > 0 || slices.ContainsFunc(slices.Concat(cidrs.Pods, cidrs.Services), func(n netip.Prefix) bool { return n.Contains(ip) }):
		return "it is in the cluster's network, and no pod of this namespace has it"
	case p.isInfrastructure(ip):
		return "it belongs to a node, a VIP or a metadata service"
	case !slices.ContainsFunc(p.result.Settings.ExternalBackends, func(n netip.Prefix) bool { return n.Contains(ip) }):
		return fmt.Sprintf("it is outside the cluster. An administrator can allow its network: sheepctl annotate ingressclass %s %s=CIDR", wire.IngressClass, wire.AnnotationExternalBackends)
	}
	return ""
}

// isInfrastructure reports whether an address belongs to a node, a VIP or a metadata service.
func (p *pass) isInfrastructure(ip netip.Addr) bool {
	c := p.Config
	ofNode := p.Index().Count(index.Address(res.Nodes, ip.String()), 1) > 0
	reserved := slices.Contains(c.Reserved, ip) || slices.Contains(metadataAddresses, ip)
	contains := func(r config.AddressRange) bool { return !ip.Less(r.First) && !r.Last.Less(ip) }
	isVIP := ip == c.VIP.Addr() || slices.ContainsFunc(c.LoadBalancerRange, contains)
	return ofNode || reserved || isVIP
}
