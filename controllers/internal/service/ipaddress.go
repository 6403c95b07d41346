package service

import (
	"strings"

	networkingv1 "k8s.io/api/networking/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// IPAddressController returns the controller of IPAddress objects.
func IPAddressController(c *config.Config) plan.Controller {
	return plan.Controller{
		Name:    "address",
		Period:  c.ServicePeriod,
		Kinds:   []string{fsm.ReservationResource, res.IPAddresses},
		Affects: affectsIPAddresses,
		Sweeps:  []string{fsm.ReservationResource, res.IPAddresses},
		Plan:    planIPAddresses,
	}
}

// planIPAddresses keeps an IPAddress for each address that is reserved for a Service. The
// reservation is authoritative; the IPAddress only shows it to clients.
func planIPAddresses(w *plan.World) (*plan.Plan, error) {
	p := &plan.Plan{}
	for address := range plan.Each[*networkingv1.IPAddress](w, p, res.IPAddresses) {
		planIPAddress(w, p, address, w.View.Get(resource.ClusterIPKey(address.Name)))
	}
	for key := range w.Keys(p, fsm.ReservationResource) {
		ip, ok := strings.CutPrefix(key.Name, resource.ClusterIPPrefix)
		if !ok || w.View.Get(fsm.Key{Resource: res.IPAddresses, Name: ip}) != nil {
			continue
		}
		reservation := w.View.Get(key)
		if service, ok := resource.ServiceOf(reservation); ok {
			address := resource.NewServiceAddress(ip, service)
			w.PrepareForCreate(address)
			c := &plan.Change{Pre: []fsm.Precondition{{Key: reservation.Key, UID: reservation.UID}}}
			p.Add(c.Create(address))
		}
	}
	return p, w.Err
}

func affectsIPAddresses(i *plan.Impact) {
	if ip, ok := strings.CutPrefix(i.Key.Name, resource.ClusterIPPrefix); ok || i.Key.Resource == res.IPAddresses {
		i.Add(resource.ClusterIPKey(ip))
		i.Add(fsm.Key{Resource: res.IPAddresses, Name: ip})
	}
}

// planIPAddress deletes an IPAddress that disagrees with the reservation. If a Service has the
// address, the next pass creates a new one: the parent of an IPAddress is immutable.
func planIPAddress(w *plan.World, p *plan.Plan, address *networkingv1.IPAddress, reservation *fsm.Object) {
	service, held := resource.ServiceOf(reservation)
	forService := resource.IsServiceAddress(address)
	switch {
	case held != forService || held && *address.Spec.ParentRef != service:
		p.Add((&plan.Change{}).Delete(address, w.Now))
	case reservation == nil: // a leader of an earlier version has released it, because it found no owner
		p.Add((&plan.Change{}).IfUnchanged(address).Reserve(resource.ClusterIPKey(address.Name), address))
	}
}
