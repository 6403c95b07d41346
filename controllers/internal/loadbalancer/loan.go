package loadbalancer

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/ingress"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/replica"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/lentports"
	"github.com/shepherd-project/shepherd/api/wire/vipstate"
	"github.com/shepherd-project/shepherd/controllers/internal/endpointslice"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

// A Service that gets no VIP of its own, or that asks for the cluster's, borrows ports of the cluster's VIP; see package
// lentports. It takes no part in the choice of that VIP's owner, so a tenant cannot move the sites and the API.

// ownPorts are never lent, with any protocol: whoever has 80 or 443 can get certificates for the sites.
var ownPorts = []portRange{
	{first: ingress.PortHTTP, last: ingress.PortHTTP},
	{first: ingress.PortHTTPS, last: ingress.PortHTTPS},
	{first: 9876, last: 9878},   // the API, the probes and tunnels between nodes, and volume moves
	{first: 10250, last: 10250}, // the kubelet port
	{first: 10256, last: 10256}, // the nodes' health
	{first: replica.FirstPort, last: replica.FirstPort + replica.MaxVolumes - 1},
}

type portRange struct {
	first, last int32
	protocol    corev1.Protocol // empty: any
}

func (r portRange) has(p corev1.ServicePort) bool {
	return r.first <= p.Port && p.Port <= r.last && (r.protocol == "" || r.protocol == p.Protocol)
}

func inRanges(ranges []portRange, p corev1.ServicePort) bool {
	return slices.ContainsFunc(ranges, func(r portRange) bool { return r.has(p) })
}

// parseLoan reads lentports.Annotation. It also returns the first item that is malformed. The others still count, so
// a typing error closes no port that is in use.
func parseLoan(text string) (ranges []portRange, malformed string) {
	for _, item := range strings.Fields(strings.ReplaceAll(text, ",", " ")) {
		numbers, name, hasProtocol := strings.Cut(item, "/")
		protocol := corev1.ProtocolTCP
		if hasProtocol {
			protocol = corev1.Protocol(strings.ToUpper(name))
		}
		low, high, isRange := strings.Cut(numbers, "-")
		if !isRange {
			high = low
		}
		first, errFirst := strconv.ParseUint(low, 10, 16)
		last, errLast := strconv.ParseUint(high, 10, 16)
		isProtocol := slices.Contains([]corev1.Protocol{corev1.ProtocolTCP, corev1.ProtocolUDP, corev1.ProtocolSCTP}, protocol)
		if errFirst != nil || errLast != nil || first == 0 || last < first || !isProtocol {
			malformed = cmp.Or(malformed, item)
			continue
		}
		ranges = append(ranges, portRange{int32(first), int32(last), protocol})
	}
	return ranges, malformed
}

// lender gives out the ports of the cluster's VIP in one pass.
type lender struct {
	w    *plan.World
	vips []netip.Addr // of the ingress Service: at most one of each family
	own  []portRange
	// proxy has the ports of Gateways. A Service that has one keeps it, so that no tenant's Gateway takes it away.
	proxy []portRange
	users map[ipPort]*corev1.Service
}

// borrower is a Service that may get such ports.
type borrower struct {
	service  *corev1.Service
	families []*balancer
	vips     []netip.Addr // those of the lender that are of its families
	lent     []portRange
	// malformed is an item of its namespace's annotation.
	malformed string
	asks      bool // for the cluster's VIP
}

// lendPorts plans the Services that borrow ports, and returns the others. It follows the allocation of VIPs.
func lendPorts(w *plan.World, p *plan.Plan, all []*balancer, nodes []*corev1.Node) (others []*balancer) {
	l := newLender(w, all, nodes)
	var borrowers []*borrower
	for rest := all; len(rest) > 0; {
		families := rest[:len(endpointslice.Types(rest[0].service))]
		rest = rest[len(families):]
		if b := l.borrowerOf(families); b != nil {
			borrowers = append(borrowers, b)
		}
	}
	slices.SortStableFunc(borrowers, func(a, b *borrower) int {
		return a.service.CreationTimestamp.Compare(b.service.CreationTimestamp.Time)
	})
	for _, b := range borrowers {
		l.renew(b)
	}
	served := map[*corev1.Service]bool{}
	for _, b := range borrowers {
		problem := l.lend(b)
		if served[b.service] = slices.ContainsFunc(b.service.Spec.Ports, l.isOpenFor(b)); !served[b.service] {
			b.explain(problem)
			continue
		}
		p.Add(l.sync(b, problem))
		if problem != "" {
			p.Add(w.WarnBlocked(b.service, plan.Event{Source: eventSource, Reason: "SyncLoadBalancerFailed", Message: problem}))
			p.RequeueAfter(plan.EventRepeatInterval)
		}
	}
	return slices.DeleteFunc(all, func(b *balancer) bool { return served[b.service] })
}

func newLender(w *plan.World, all []*balancer, nodes []*corev1.Node) *lender {
	l := &lender{w: w, own: slices.Clone(ownPorts), users: map[ipPort]*corev1.Service{}}
	reserve := func(ranges *[]portRange, port int32) { *ranges = append(*ranges, portRange{first: port, last: port}) }
	for _, b := range all {
		if !b.ip.IsValid() {
			continue
		}
		isProxy := b.service.Namespace == wire.IngressNamespace && b.service.Name == wire.IngressService
		if isProxy {
			l.vips = append(l.vips, b.ip)
		}
		for _, port := range b.service.Spec.Ports {
			l.users[ipPort{b.ip, port.Protocol, port.Port}] = b.service
			if isProxy {
				reserve(&l.own, port.Port)
			}
		}
	}
	for _, server := range plan.GatheredAs[serverAddresses](w) {
		if address, err := netip.ParseAddrPort(server); err == nil {
			reserve(&l.own, int32(address.Port()))
		}
	}
	for _, node := range nodes {
		for port := range ingress.EvidenceOf(node) {
			l.proxy = append(l.proxy, portRange{int32(port), int32(port), corev1.ProtocolTCP})
		}
	}
	return l
}

// borrowerOf returns nil for a Service that has or wants another address.
func (l *lender) borrowerOf(families []*balancer) *borrower {
	b := &borrower{service: families[0].service, families: families}
	var hasAddress, asksForAnother bool
	for _, f := range families {
		if slices.Contains(l.vips, f.ip) {
			return nil // the ingress Service, or one that shares its address as a neighbor
		}
		requested, _ := netip.ParseAddr(f.requested())
		b.asks = b.asks || slices.Contains(l.vips, requested)
		hasAddress, asksForAnother = hasAddress || f.ip.IsValid(), asksForAnother || f.requested() != ""
		if i := slices.IndexFunc(l.vips, func(ip netip.Addr) bool { return wire.FamilyOf(ip) == f.family }); i >= 0 {
			b.vips = append(b.vips, l.vips[i])
		}
	}
	moves := b.asks && (!hasAddress || b.service.Spec.LoadBalancerIP != "") // an annotation takes no address away
	needsOne := !hasAddress && (!asksForAnother || lentports.Borrows(b.service))
	if _, otherProxy := b.service.Labels[labelOtherProxy]; otherProxy || len(b.vips) == 0 || !(moves || needsOne) {
		return nil
	}
	if ns := plan.Lookup[*corev1.Namespace](l.w, res.Namespaces, "", b.service.Namespace); ns != nil {
		b.lent, b.malformed = parseLoan(ns.Annotations[lentports.Annotation])
	}
	return b
}

// obstacle returns why a Service cannot have a port, or "".
func (l *lender) obstacle(b *borrower, port corev1.ServicePort) string {
	s := b.service
	at := fmt.Sprintf("Port %d/%s of the cluster's VIP %s", port.Port, port.Protocol, b.vips[0])
	switch {
	case s.Spec.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal:
		return fmt.Sprintf("The cluster's VIP %s does not follow a Service's pods, so a Service with externalTrafficPolicy Local "+
			"gets no port there: set it to Cluster", b.vips[0])
	case inRanges(l.own, port):
		return at + " is the cluster's own, and is never lent: use another port, or an Ingress for HTTP"
	case !inRanges(b.lent, port) && b.malformed != "":
		return fmt.Sprintf("%s is not lent to namespace %s, whose annotation %s has the malformed item %.50q: "+
			"write ports as 22,5060/UDP,6000-6010", at, s.Namespace, lentports.Annotation, b.malformed)
	case !inRanges(b.lent, port):
		return fmt.Sprintf("%s is not lent to namespace %s. An administrator lends it with: "+
			"sheepctl annotate namespace %[2]s --overwrite %s=%s", at, s.Namespace, lentports.Annotation, l.loanFor(b))
	}
	for _, ip := range b.vips {
		if other := l.users[ipPort{ip, port.Protocol, port.Port}]; other != nil && other != s {
			return fmt.Sprintf("%s is in use by service %s/%s", at, other.Namespace, other.Name)
		}
	}
	if inRanges(l.proxy, port) && !b.had(port) {
		return at + " is in use by a Gateway"
	}
	return ""
}

// loanFor returns the value of the annotation with which a namespace keeps its ports, and gains those of a Service.
func (l *lender) loanFor(b *borrower) string {
	ranges := slices.Clone(b.lent)
	for _, port := range b.service.Spec.Ports {
		if !inRanges(ranges, port) && !inRanges(l.own, port) {
			ranges = append(ranges, portRange{port.Port, port.Port, port.Protocol})
		}
	}
	var items []string
	for _, r := range ranges {
		item := fmt.Sprint(r.first)
		if r.last != r.first {
			item += fmt.Sprint("-", r.last)
		}
		if r.protocol != corev1.ProtocolTCP {
			item += "/" + string(r.protocol)
		}
		items = append(items, item)
	}
	return strings.Join(items, ",")
}

func (b *borrower) had(port corev1.ServicePort) bool {
	return slices.ContainsFunc(lentports.Of(b.service), func(p lentports.Port) bool {
		return p.Protocol == port.Protocol && p.Number == port.Port
	})
}

func (l *lender) take(b *borrower, port corev1.ServicePort) {
	for _, ip := range b.vips {
		l.users[ipPort{ip, port.Protocol, port.Port}] = b.service
	}
}

func (l *lender) isOpenFor(b *borrower) func(corev1.ServicePort) bool {
	return func(port corev1.ServicePort) bool {
		return l.users[ipPort{b.vips[0], port.Protocol, port.Port}] == b.service
	}
}

// renew lets a Service keep the ports that it has, also against an older one.
func (l *lender) renew(b *borrower) {
	for _, port := range b.service.Spec.Ports {
		if b.had(port) && l.obstacle(b, port) == "" {
			l.take(b, port)
		}
	}
}

// lend gives a Service all of its other ports, or returns why it gets none of them.
func (l *lender) lend(b *borrower) (problem string) {
	for _, port := range b.service.Spec.Ports {
		problem = cmp.Or(problem, l.obstacle(b, port))
	}
	if problem != "" {
		return problem
	}
	for _, port := range b.service.Spec.Ports {
		l.take(b, port)
	}
	return ""
}

// explain gives a Service that gets no port the reason. One that may just as well wait for the pool gets both reasons.
func (b *borrower) explain(problem string) {
	for _, f := range b.families {
		if b.asks || f.problem == "" {
			f.problem = problem
		} else {
			f.problem += ". " + problem
		}
	}
}

// sync writes a Service's ports into its status.
func (l *lender) sync(b *borrower, problem string) *plan.Change {
	s, updated := b.service, b.service.DeepCopy()
	var ports []corev1.PortStatus
	for _, port := range s.Spec.Ports {
		status := corev1.PortStatus{Port: port.Port, Protocol: port.Protocol}
		if !l.isOpenFor(b)(port) {
			status.Error = new("PortUnavailable")
		}
		ports = append(ports, status)
	}
	updated.Status.LoadBalancer.Ingress = nil
	for _, ip := range b.vips {
		in := corev1.LoadBalancerIngress{IP: ip.String(), IPMode: new(corev1.LoadBalancerIPModeProxy), Ports: ports}
		updated.Status.LoadBalancer.Ingress = append(updated.Status.LoadBalancer.Ingress, in)
	}
	delete(updated.Annotations, resource.AnnotationHolder)
	delete(updated.Annotations, vipstate.Annotation)
	setConditions(updated, nil)
	mark := metav1.Condition{Type: lentports.Condition, Status: metav1.ConditionTrue, Reason: "PortsLent", LastTransitionTime: l.w.Timestamp()}
	if problem != "" {
		mark.Reason, mark.Message = "PortUnavailable", problem
	}
	meta.SetStatusCondition(&updated.Status.Conditions, mark)
	c := &plan.Change{}
	if apiequality.Semantic.DeepEqual(s, updated) {
		return c
	}
	c.Update(s, updated)
	if !lentports.Borrows(s) {
		message := "Assigned ports of the cluster's VIP " + b.vips[0].String()
		l.w.RecordEvent(c, s, plan.Event{Source: eventSource, Reason: "IPAllocated", Message: message})
	}
	return c
}
