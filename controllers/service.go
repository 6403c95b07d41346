package controllers

import (
	"errors"
	"fmt"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// sliceManager is the managed-by label of the slices that this controller writes.
// Kubernetes' own controller uses the same.
const sliceManager = "endpointslice-controller.k8s.io"

// errNoClusterIP is reported for a service if the range has no free address left.
var errNoClusterIP = errors.New("no cluster IP is free")

// serviceController returns the controller of EndpointSlices and cluster IPs.
func serviceController(c *Config) controller {
	return controller{
		name:    "service",
		period:  c.ServicePeriod,
		kinds:   []string{resServices, resEndpointSlices, resPods, resNodes, fsm.ReservationResource},
		affects: affectsServices,
		sweeps:  []string{resServices, resEndpointSlices},
		plan:    planServices,
	}
}

// planServices keeps the EndpointSlices of services with a selector, and the reservations
// of cluster IPs.
//
// A slice only repeats what the pods say, and the next pass corrects it. So its command
// does not depend on the versions of the pods: pods change often, and each change would
// make the state machine refuse the whole slice. It depends on the service and on the slice.
func planServices(w *world) (*plan, error) {
	p := &plan{}
	zone := memoize(func(name string) string {
		if node := lookup[*corev1.Node](w, resNodes, "", name); node != nil {
			return node.Labels[corev1.LabelTopologyZone]
		}
		return ""
	})
	for service := range each[*corev1.Service](w, p, resServices) {
		if service.DeletionTimestamp != nil {
			continue
		}
		w.planAddresses(p, service)
		ours, _ := w.slicesOf(service, sliceManager)
		if !selects(service) {
			w.dropSlices(p, keyOf(service), ours...)
			continue
		}
		pods := selected[*corev1.Pod](w, resPods, service.Namespace, labels.SelectorFromValidatedSet(service.Spec.Selector))
		p.add(podSlices(service).plan(w, groupEndpoints(service, pods, zone), ours, w.live(service.Namespace))...)
	}
	w.dropStraySlices(p, sliceManager)
	return p, w.err
}

func affectsServices(i *impact) {
	addServices := func(pods []*corev1.Pod) {
		for _, pod := range pods {
			if _, ok := podAddress(pod); ok {
				i.addSelecting(resServices, pod)
			}
		}
	}
	switch i.key.Resource {
	case resPods:
		addServices(versions[*corev1.Pod](i))
	case resNodes:
		if n := versions[*corev1.Node](i); len(n) < 2 || n[0].Labels[corev1.LabelTopologyZone] != n[1].Labels[corev1.LabelTopologyZone] {
			addServices(find[*corev1.Pod](i.world, index.OnNode(i.key.Name)))
		}
	case fsm.ReservationResource:
		i.addAll(i.index().Find(index.Claims(i.key)))
	default:
		i.addServiceAndSlices()
	}
}

// addServiceAndSlices is for the change of a Service or of an EndpointSlice.
func (i *impact) addServiceAndSlices() {
	if i.add(i.key); i.key.Resource == resEndpointSlices {
		for _, slice := range versions[*discoveryv1.EndpointSlice](i) {
			i.add(serviceOf(slice))
		}
	} else if i.Deleted || i.Object.Deleting {
		i.addAll(i.index().Find(slicesOfService(i.key)))
	}
}

func serviceOf(slice *discoveryv1.EndpointSlice) fsm.Key {
	return serviceKey(slice.Namespace, slice.Labels[discoveryv1.LabelServiceName])
}

func slicesOfService(service fsm.Key) index.Term {
	return index.Label(resEndpointSlices, service.Namespace, discoveryv1.LabelServiceName, service.Name)
}

// slicesOf returns the slices of a service: those of one manager, and the others.
func (w *world) slicesOf(service *corev1.Service, manager string) (managed, others []*discoveryv1.EndpointSlice) {
	for _, slice := range find[*discoveryv1.EndpointSlice](w, slicesOfService(keyOf(service))) {
		if slice.Labels[discoveryv1.LabelManagedBy] == manager {
			managed = append(managed, slice)
		} else {
			others = append(others, slice)
		}
	}
	return managed, others
}

// selects reports whether the service finds its endpoints by a selector of pods.
func selects(service *corev1.Service) bool {
	return len(service.Spec.Selector) > 0 && service.Spec.Type != corev1.ServiceTypeExternalName
}

// dropStraySlices removes a manager's slices whose service is gone or is being deleted.
func (w *world) dropStraySlices(p *plan, manager string) {
	for slice := range each[*discoveryv1.EndpointSlice](w, p, resEndpointSlices) {
		if service := w.view.Get(serviceOf(slice)); slice.Labels[discoveryv1.LabelManagedBy] == manager && (service == nil || service.Deleting) {
			w.dropSlices(p, serviceOf(slice), slice)
		}
	}
}

// dropSlices removes slices, unless their service changes first.
func (w *world) dropSlices(p *plan, service fsm.Key, unwanted ...*discoveryv1.EndpointSlice) {
	c := &change{}
	if o := w.view.Get(service); o != nil {
		c.pre = append(c.pre, fsm.Precondition{Key: service, UID: o.UID, Revision: o.Modified})
	} else if service.Name != "" {
		c.absent(service)
	}
	for _, slice := range unwanted {
		if slice.DeletionTimestamp == nil {
			c.delete(slice, w.now)
		}
	}
	p.add(c)
}

// planAddresses makes sure that a service has a cluster IP, and that this and its node
// ports are reserved. Normally the API has done that when it created the service.
func (w *world) planAddresses(p *plan, service *corev1.Service) {
	for _, key := range resource.Reservations(service) {
		switch holder := w.view.Get(key); {
		case holder == nil:
			p.add((&change{}).live(service).reserve(key, service))
		case holder.UID != string(service.UID):
			p.problem(describe(service, fmt.Errorf("%s also belongs to %s", key.Name, holder.Data)))
		}
	}
	if service.Spec.Type == corev1.ServiceTypeExternalName || service.Spec.ClusterIP != "" {
		return
	}
	ip := w.serviceRanges().DrawClusterIP(w.view, w.rand)
	if ip == "" {
		p.problem(describe(service, fmt.Errorf("%w in %s", errNoClusterIP, w.config.ServiceCIDR)))
		return
	}
	updated := service.DeepCopy()
	updated.Spec.ClusterIP, updated.Spec.ClusterIPs = ip, []string{ip}
	touch(updated)
	p.add((&change{}).live(service).reserve(resource.ClusterIPKey(ip), service).update(service, updated))
}

// serviceRanges is the range of cluster IPs. It has no node ports: only the API chooses
// these.
func (w *world) serviceRanges() *resource.ServiceRanges {
	return &resource.ServiceRanges{CIDR: w.config.ServiceCIDR}
}

// serviceOwner is the reference from a slice to its service.
func serviceOwner(service *corev1.Service) []metav1.OwnerReference {
	yes := true
	return []metav1.OwnerReference{{APIVersion: "v1", Kind: "Service", Name: service.Name, UID: service.UID,
		Controller: &yes, BlockOwnerDeletion: &yes}}
}
