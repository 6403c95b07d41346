package controllers

import (
	"strings"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// ipAddressController returns the controller of IPAddress objects.
func ipAddressController(c *Config) controller {
	return controller{
		name:    "address",
		period:  c.ServicePeriod,
		kinds:   []string{fsm.ReservationResource, resIPAddresses},
		affects: affectsIPAddresses,
		sweeps:  []string{fsm.ReservationResource, resIPAddresses},
		plan:    planIPAddresses,
	}
}

// planIPAddresses keeps an IPAddress for each address that is reserved for a Service. The
// reservation decides who has the address; the IPAddress only tells it to clients.
func planIPAddresses(w *world) (*plan, error) {
	p := &plan{}
	for address := range each[*networkingv1.IPAddress](w, p, resIPAddresses) {
		w.planIPAddress(p, address, w.view.Get(resource.ClusterIPKey(address.Name)))
	}
	for key := range w.keys(p, fsm.ReservationResource) {
		ip, ok := strings.CutPrefix(key.Name, resource.ClusterIPPrefix)
		if !ok || w.view.Get(fsm.Key{Resource: resIPAddresses, Name: ip}) != nil {
			continue
		}
		reservation := w.view.Get(key)
		if service, ok := resource.ServiceOf(reservation); ok {
			address := resource.NewServiceAddress(ip, service)
			w.born(address)
			c := &change{pre: []fsm.Precondition{{Key: reservation.Key, UID: reservation.UID}}}
			p.add(c.create(address))
		}
	}
	return p, w.err
}

func affectsIPAddresses(i *impact) {
	if ip, ok := strings.CutPrefix(i.key.Name, resource.ClusterIPPrefix); ok || i.key.Resource == resIPAddresses {
		i.add(resource.ClusterIPKey(ip))
		i.add(fsm.Key{Resource: resIPAddresses, Name: ip})
	}
}

// planIPAddress deletes an IPAddress that does not tell the truth about a Service. If a
// Service has the address, the next pass makes a new one: an IPAddress never changes hands.
func (w *world) planIPAddress(p *plan, address *networkingv1.IPAddress, reservation *fsm.Object) {
	service, held := resource.ServiceOf(reservation)
	told := resource.IsServiceAddress(address)
	switch {
	case held != told || held && *address.Spec.ParentRef != service:
		p.add((&change{}).delete(address, w.now))
	case reservation == nil: // a server of an earlier version has led, and released what it found no holder for
		p.add((&change{}).same(address).reserve(resource.ClusterIPKey(address.Name), address))
	}
}
