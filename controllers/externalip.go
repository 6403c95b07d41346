package controllers

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/index"
)

// externalServices are the services with external addresses, oldest first. Nodes use
// the same order.
func (w *world) externalServices() []*corev1.Service {
	all := slices.DeleteFunc(find[*corev1.Service](w, index.External), func(s *corev1.Service) bool {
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

// tellContested warns services that do not get what they ask for: their external
// address and port belong to a load balancer or to an older service, which gets the
// requests.
func (w *world) tellContested(p *plan, external []*corev1.Service, balancers []*balancer) {
	owner := map[portOf]*corev1.Service{}
	claim := func(s *corev1.Service, ip netip.Addr) (trouble string) {
		for _, port := range s.Spec.Ports {
			key := portOf{ip, port.Protocol, port.Port}
			if other := owner[key]; other != nil && other.UID != s.UID {
				trouble = fmt.Sprintf("The external IP %s is in use: port %d/%s there belongs to service %s/%s", ip, port.Port, port.Protocol, other.Namespace, other.Name)
				continue
			}
			owner[key] = s
		}
		return trouble
	}
	for _, b := range balancers {
		claim(b.service, b.ip)
	}
	for _, s := range external {
		trouble := "" // the first problem only: there is one event for each service
		for _, ip := range externalAddresses(s) {
			trouble = cmp.Or(trouble, claim(s, ip))
		}
		if trouble != "" {
			p.add(w.trouble(s, report{source: balancedBy, reason: "ExternalIPInUse", message: trouble}))
			p.again(eventRepeat)
		}
	}
}
