package ingress

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	routes "github.com/shepherd-project/shepherd/api/ingress"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/lbstatus"
	"github.com/shepherd-project/shepherd/api/wire/lentports"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/endpointslice"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

// vipName is that of the Service with the proxy's VIP, and of its EndpointSlice.
var vipName = routes.Name{Namespace: wire.IngressNamespace, Name: wire.IngressService}

// labelServiceProxy keeps nodes from forwarding a Service's addresses. So a connection to the VIP
// reaches the owner's own socket on any port, with the client's address.
const labelServiceProxy = "service.kubernetes.io/service-proxy-name"

// planVIP has the load balancer controller keep a VIP on one of the nodes whose proxy serves. The
// Service stays when the proxy is no longer in use, because DNS records point at its address.
func (p *pass) planVIP() {
	if !p.NamespaceActive(vipName.Namespace) {
		return
	}
	service := plan.Lookup[*corev1.Service](p.World, res.Services, vipName.Namespace, vipName.Name)
	if service == nil {
		if p.Config.VIP.IsValid() || len(p.Config.LoadBalancerRange) > 0 && len(p.result.Table.Listeners) > 0 {
			p.createVIPService()
		}
		return
	}
	if service.Labels[labelServiceProxy] != wire.IngressService || service.DeletionTimestamp != nil {
		return // it is somebody else's
	}
	candidates := p.front.vipCandidates()
	// If no serving node may own a VIP, the nodes' own addresses are published.
	if in := service.Status.LoadBalancer.Ingress; len(in) > 0 && len(candidates) > 0 {
		for i := range in {
			if why := lbstatus.Unreachable(service, in[i].IP); why != "" {
				p.front.vipProblem = &routes.Problem{Reason: "VIPUnreachable", Message: "The VIP is not published, because " + why}
			} else if in[i].IP != "" {
				p.front.vips = append(p.front.vips, in[i].IP)
			}
		}
		p.front.vipOwner = service.Annotations[wire.AnnotationVIPOwner]
	}
	updated, c := service.DeepCopy(), &plan.Change{}
	if len(service.Spec.ClusterIPs) == 1 {
		c = p.addClusterIPs(updated)
	}
	p.requestClusterVIP(updated)
	if !plan.SameBytes(service, updated) {
		plan.BumpGeneration(updated)
		p.plan.Add(c.Update(service, updated))
	}
	if servesAPI(service) {
		candidates = p.apiCandidates(candidates)
	}
	p.planVIPSlice(service, candidates)
}

// lentPortProblem returns why a port of the VIP leads to a Service, and not to the proxy. It is nil for a free port.
func (p *pass) lentPortProblem(port uint16) *routes.Problem {
	if len(p.front.vips) == 0 || port == routes.PortHTTP || port == routes.PortHTTPS { // those are never lent
		return nil
	}
	if p.front.lent == nil {
		p.front.lent = map[int32]bool{}
		services, err := plan.List[*corev1.Service](p.World, res.Services, "")
		if err != nil {
			p.plan.AddProblem(fmt.Errorf("read the lent ports of the VIP: %w", err))
		}
		for _, service := range services {
			for _, lent := range lentports.Of(service) {
				if lent.Protocol == corev1.ProtocolTCP {
					p.front.lent[lent.Number] = true
				}
			}
		}
	}
	if !p.front.lent[int32(port)] {
		return nil
	}
	return &routes.Problem{Reason: "PortUnavailable", Message: fmt.Sprintf(
		"Port %d of the cluster's VIP is lent to a LoadBalancer Service, which gets its traffic. Use another port", port)}
}

// addClusterIPs gives the Service each family of the cluster that it lacks and that has VIPs.
// The result reserves the new IPs.
func (p *pass) addClusterIPs(service *corev1.Service) *plan.Change {
	c, spec := &plan.Change{}, &service.Spec
	for _, cidr := range p.CIDRs().Services {
		family := wire.FamilyOf(cidr.Addr())
		if slices.Contains(spec.IPFamilies, family) || !p.hasVIPs(family) {
			continue
		}
		ip := (&resource.ServiceRanges{CIDR: cidr}).DrawClusterIP(p.View, p.Rand)
		if ip == "" {
			p.plan.AddProblem(fmt.Errorf("allocate an IP for Service %s: no cluster IP is free in %s", vipName, cidr))
			continue
		}
		spec.ClusterIPs, spec.IPFamilies = append(spec.ClusterIPs, ip), append(spec.IPFamilies, family)
		if spec.ClusterIP = spec.ClusterIPs[0]; len(spec.ClusterIPs) > 1 {
			spec.IPFamilyPolicy = new(corev1.IPFamilyPolicyPreferDualStack)
		}
		c.Reserve(resource.ClusterIPKey(ip), service)
	}
	return c
}

func (p *pass) hasVIPs(family corev1.IPFamily) bool {
	return p.Config.VIP.IsValid() && wire.FamilyOf(p.Config.VIP.Addr()) == family ||
		slices.ContainsFunc(p.Config.LoadBalancerRange, func(r config.AddressRange) bool { return wire.FamilyOf(r.First) == family })
}

func (p *pass) createVIPService() {
	service := &corev1.Service{
		ObjectMeta: metav1.ObjectMeta{Namespace: vipName.Namespace, Name: vipName.Name, Labels: map[string]string{labelServiceProxy: wire.IngressService}},
		Spec: corev1.ServiceSpec{
			Type: corev1.ServiceTypeLoadBalancer, IPFamilyPolicy: new(corev1.IPFamilyPolicySingleStack),
			ExternalTrafficPolicy: corev1.ServiceExternalTrafficPolicyLocal, AllocateLoadBalancerNodePorts: new(false),
			Ports: []corev1.ServicePort{{Name: "http", Port: routes.PortHTTP}, {Name: "https", Port: routes.PortHTTPS}},
		},
	}
	p.requestClusterVIP(service)
	p.PrepareForCreate(service)
	if c := p.addClusterIPs(service); len(c.Ops) > 0 {
		p.plan.Add(c.IfNamespaceActive(service.Namespace).Create(service))
	}
}

func (p *pass) planVIPSlice(service *corev1.Service, nodes []*ingressNode) {
	var endpoints []discoveryv1.Endpoint
	family := endpointslice.Types(service)[0]
	for _, n := range nodes {
		address := n.address // only the node's name is read
		if endpointslice.TypeOf(n.secondary) == family {
			address = n.secondary
		}
		endpoints = append(endpoints, discoveryv1.Endpoint{Addresses: []string{address}, NodeName: new(n.Name), Conditions: discoveryv1.EndpointConditions{Ready: new(true)}})
	}
	if current := plan.Lookup[*discoveryv1.EndpointSlice](p.World, res.EndpointSlices, vipName.Namespace, vipName.Name); current != nil {
		updated := current.DeepCopy()
		if updated.Endpoints = endpoints; !plan.SameBytes(current, updated) {
			plan.BumpGeneration(updated)
			p.plan.Add((&plan.Change{}).Update(current, updated))
		}
		return
	}
	slice := &discoveryv1.EndpointSlice{AddressType: family, Endpoints: endpoints, ObjectMeta: metav1.ObjectMeta{
		Namespace: vipName.Namespace, Name: vipName.Name,
		Labels: map[string]string{discoveryv1.LabelServiceName: service.Name, discoveryv1.LabelManagedBy: "ingress-controller.shepherd"},
	}}
	plan.SetController(slice, service)
	p.PrepareForCreate(slice)
	p.plan.Add((&plan.Change{}).IfNamespaceActive(slice.Namespace).IfExists(service).Create(slice))
}
