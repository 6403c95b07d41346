package service

import (
	"errors"
	"fmt"
	"net/netip"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
)

// ErrNoClusterIP is reported for a Service when the service CIDR is exhausted.
var ErrNoClusterIP = errors.New("no cluster IP is free")

// planClusterIP makes sure that a service has a cluster IP, and that this and its node
// ports are reserved. Normally the API has done that when it created the service.
func planClusterIP(w *plan.World, p *plan.Plan, service *corev1.Service) {
	for _, key := range resource.Reservations(service) {
		switch reservation := w.View.Get(key); {
		case reservation == nil:
			p.Add((&plan.Change{}).IfLive(service).Reserve(key, service))
		case reservation.UID != string(service.UID):
			p.AddProblem(plan.ObjectError(service, fmt.Errorf("%s also belongs to %s", key.Name, reservation.Data)))
		}
	}
	if service.Spec.Type == corev1.ServiceTypeExternalName || service.Spec.ClusterIP != "" {
		return
	}
	ip := Ranges(w).DrawClusterIP(w.View, w.Rand)
	if ip == "" {
		p.AddProblem(plan.ObjectError(service, fmt.Errorf("%w in %s", ErrNoClusterIP, Ranges(w).CIDR)))
		return
	}
	updated := service.DeepCopy()
	SetClusterIP(updated, ip)
	plan.BumpGeneration(updated)
	p.Add((&plan.Change{}).IfLive(service).Reserve(resource.ClusterIPKey(ip), service).Update(service, updated))
}

// Ranges returns the allocator of the primary family's cluster IPs. Only the API allocates node ports.
func Ranges(w *plan.World) *resource.ServiceRanges {
	return &resource.ServiceRanges{CIDR: w.CIDRs().Services[0]}
}

// SetClusterIP makes a Service single-stack, with an IP from Ranges.
func SetClusterIP(s *corev1.Service, ip string) {
	s.Spec.ClusterIP, s.Spec.ClusterIPs = ip, []string{ip}
	s.Spec.IPFamilies, s.Spec.IPFamilyPolicy = []corev1.IPFamily{wire.FamilyOf(netip.MustParseAddr(ip))}, new(corev1.IPFamilyPolicySingleStack)
}
