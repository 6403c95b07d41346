package service

import (
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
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
		p.AddProblem(plan.ObjectError(service, fmt.Errorf("%w in %s", ErrNoClusterIP, w.Config.ServiceCIDR)))
		return
	}
	updated := service.DeepCopy()
	updated.Spec.ClusterIP, updated.Spec.ClusterIPs = ip, []string{ip}
	plan.BumpGeneration(updated)
	p.Add((&plan.Change{}).IfLive(service).Reserve(resource.ClusterIPKey(ip), service).Update(service, updated))
}

// Ranges returns the allocator of cluster IPs. It has no node ports: only the API allocates those.
func Ranges(w *plan.World) *resource.ServiceRanges {
	return &resource.ServiceRanges{CIDR: w.Config.ServiceCIDR}
}
