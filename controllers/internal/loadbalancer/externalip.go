package loadbalancer

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
)

// externalServices are the services with external addresses, oldest first. Nodes use
// the same order.
func externalServices(w *plan.World) []*corev1.Service {
	all := slices.DeleteFunc(plan.Find[*corev1.Service](w, index.External), func(s *corev1.Service) bool {
		return len(s.Spec.ExternalIPs) == 0 || s.DeletionTimestamp != nil
	})
	slices.SortStableFunc(all, func(a, b *corev1.Service) int { return a.CreationTimestamp.Compare(b.CreationTimestamp.Time) })
	return all
}

func externalAddresses(s *corev1.Service) []netip.Addr {
	var ips []netip.Addr
	for _, text := range s.Spec.ExternalIPs {
		if ip, err := netip.ParseAddr(text); err == nil {
			ips = append(ips, ip)
		}
	}
	return ips
}

// warnExternalIPConflicts warns services that do not get what they ask for: their external
// address and port belong to a load balancer or to an older service, which gets the
// requests.
func warnExternalIPConflicts(w *plan.World, p *plan.Plan, external []*corev1.Service, balancers []*balancer) {
	owner := map[ipPort]*corev1.Service{}
	claim := func(s *corev1.Service, ip netip.Addr) (problem string) {
		for _, port := range s.Spec.Ports {
			key := ipPort{ip, port.Protocol, port.Port}
			if other := owner[key]; other != nil && other.UID != s.UID {
				problem = fmt.Sprintf("The external IP %s is in use: port %d/%s there belongs to service %s/%s", ip, port.Port, port.Protocol, other.Namespace, other.Name)
				continue
			}
			owner[key] = s
		}
		return problem
	}
	for _, b := range balancers {
		claim(b.service, b.ip)
	}
	for _, s := range external {
		problem := "" // the first problem only: there is one event for each service
		for _, ip := range externalAddresses(s) {
			problem = cmp.Or(problem, claim(s, ip))
		}
		if problem != "" {
			p.Add(w.WarnBlocked(s, plan.Event{Source: eventSource, Reason: "ExternalIPInUse", Message: problem}))
			p.RequeueAfter(plan.EventRepeatInterval)
		}
	}
}
