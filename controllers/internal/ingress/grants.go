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
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/endpointslice"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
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
	for name := range p.result.Recorded[namespace][routes.GrantedIngresses] {
		if !p.result.Grants[namespace][routes.GrantedIngresses][name] {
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
	if recorded, ok := p.result.Recorded[namespace]; ok && len(wanted) > 0 && maps.EqualFunc(wanted, recorded, maps.Equal) {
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
func (p *pass) grantAddresses() map[string]bool {
	var services []routes.Name
	for _, port := range p.result.Backends {
		services = append(services, port.Service)
	}
	slices.SortFunc(services, func(a, b routes.Name) int {
		return cmp.Or(cmp.Compare(a.Namespace, b.Namespace), cmp.Compare(a.Name, b.Name))
	})
	seen := map[string]bool{}
	for _, service := range slices.Compact(services) {
		refused := ""
		for _, ip := range p.handWritten(service) {
			seen[ip.String()] = true
			if why := p.verify(service.Namespace, ip); why == "" {
				p.result.Grant(service.Namespace, wire.GrantedAddresses, ip.String())
			} else if refused == "" {
				refused = fmt.Sprintf("The ingress proxy sends no requests to the endpoint %s: %s", ip, why)
			}
		}
		if refused != "" {
			p.warn(p.input.Service(service), &routes.Problem{Reason: "EndpointRefused", Message: refused})
		}
	}
	return seen
}

func (p *pass) handWritten(service routes.Name) (addresses []netip.Addr) {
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

// verify returns why a namespace may not send requests to an address, or "".
func (p *pass) verify(namespace string, ip netip.Addr) string {
	if len(p.result.Grants[namespace][wire.GrantedAddresses]) >= maxAddresses {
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
