package controllers

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/fsm"
)

const (
	// mirrorManager is the managed-by label of slices that were copied from Endpoints
	// which somebody has written. Kubernetes' own controller uses the same label.
	mirrorManager = "endpointslicemirroring-controller.k8s.io"
	// endpointsLabel marks the Endpoints that this controller has written. All others
	// belong to somebody else.
	endpointsLabel   = "endpoints.kubernetes.io/managed-by"
	endpointsManager = "endpoint-controller"
	// maxEndpointsAddresses is how many addresses Endpoints can have. If there are
	// more, the rest is left out, and an annotation says so.
	maxEndpointsAddresses = 1000
)

// endpointsController returns the controller that mirrors between Endpoints and EndpointSlices.
func endpointsController(c *Config) controller {
	return controller{
		name:    "endpoints",
		period:  c.ServicePeriod,
		kinds:   []string{resServices, resEndpointSlices, resEndpoints},
		affects: affectsEndpoints,
		sweeps:  []string{resServices, resEndpointSlices, resEndpoints},
		plan:    planEndpoints,
	}
}

// planEndpoints makes Endpoints, which older clients use, and EndpointSlices say the
// same. Normally the slices of a service are copied into its Endpoints. If the service
// has no selector and somebody else has written its Endpoints, these are copied into
// slices.
func planEndpoints(w *world) (*plan, error) {
	p := &plan{}
	for service := range each[*corev1.Service](w, p, resServices) {
		if service.DeletionTimestamp == nil {
			w.planEndpointsOf(p, service)
		}
	}
	w.dropEndpoints(p)
	w.dropStraySlices(p, mirrorManager)
	return p, w.err
}

func affectsEndpoints(i *impact) {
	if i.key.Resource != resEndpointSlices {
		i.add(serviceKey(i.key.Namespace, i.key.Name))
		i.add(endpointsKey(i.key))
	}
	if i.key.Resource != resEndpoints {
		i.addServiceAndSlices()
	}
}

func endpointsKey(service fsm.Key) fsm.Key {
	return fsm.Key{Resource: resEndpoints, Namespace: service.Namespace, Name: service.Name}
}

// planEndpointsOf does that for one service.
func (w *world) planEndpointsOf(p *plan, service *corev1.Service) {
	key, live := keyOf(service), w.live(service.Namespace)
	e, found := decode[*corev1.Endpoints](w, w.view.Get(endpointsKey(key)))
	if found && e.DeletionTimestamp != nil {
		return
	}
	mirrored, said := w.slicesOf(service, mirrorManager)
	named := service.Spec.Type == corev1.ServiceTypeExternalName
	written := found && e.Labels[endpointsLabel] != endpointsManager
	if written && !named && !selects(service) && e.Labels[discoveryv1.LabelSkipMirror] != "true" {
		p.add(mirrorSlices(service, e).plan(w, groupSubsets(e.Subsets), mirrored, live)...)
		return
	}
	w.dropSlices(p, key, mirrored...)
	switch {
	case !named && (selects(service) || len(said) > 0 && !written):
		p.add(w.writeEndpoints(service, e, said, live))
	case found && !written:
		p.add((&change{}).live(service).delete(e, w.now))
	}
}

// dropEndpoints deletes the Endpoints that this controller has written, once their
// service is gone. Others stay: some programs use Endpoints without a service to elect
// a leader.
func (w *world) dropEndpoints(p *plan) {
	for key := range w.keys(p, resEndpoints) {
		service := serviceKey(key.Namespace, key.Name)
		if w.view.Get(service) != nil {
			continue
		}
		if e, ok := decode[*corev1.Endpoints](w, w.view.Get(key)); ok && e.DeletionTimestamp == nil && e.Labels[endpointsLabel] == endpointsManager {
			p.add((&change{}).absent(service).delete(e, w.now))
		}
	}
}

// writeEndpoints copies a service's slices into its Endpoints. current is nil if there
// are none yet.
func (w *world) writeEndpoints(service *corev1.Service, current *corev1.Endpoints, said []*discoveryv1.EndpointSlice, live bool) *change {
	wanted := &corev1.Endpoints{ObjectMeta: metav1.ObjectMeta{Namespace: service.Namespace, Name: service.Name}}
	if current != nil {
		wanted = current.DeepCopy()
	}
	wanted.Labels = map[string]string{}
	maps.Copy(wanted.Labels, service.Labels)
	wanted.Labels[endpointsLabel] = endpointsManager
	if service.Spec.ClusterIP == corev1.ClusterIPNone {
		wanted.Labels[corev1.IsHeadlessService] = ""
	}
	subsets, cut := subsetsOf(said)
	wanted.Subsets = subsets
	delete(wanted.Annotations, corev1.EndpointsOverCapacity)
	if cut {
		if wanted.Annotations == nil {
			wanted.Annotations = map[string]string{}
		}
		wanted.Annotations[corev1.EndpointsOverCapacity] = "truncated"
	}
	c := &change{}
	switch {
	case current == nil && live:
		w.born(wanted)
		c.namespace(service.Namespace).exists(service).create(wanted)
	case current != nil && !sameBytes(current, wanted):
		c.exists(service).update(current, wanted)
	}
	return c
}

// subsetsOf turns slices into the form of Endpoints. Each address is either ready or
// not ready; those of pods that are being stopped are left out. cut says that there
// were too many.
func subsetsOf(said []*discoveryv1.EndpointSlice) (subsets []corev1.EndpointSubset, cut bool) {
	byPorts := map[string]*corev1.EndpointSubset{}
	n := 0
	for _, slice := range said {
		if slice.AddressType != discoveryv1.AddressTypeIPv4 || slice.DeletionTimestamp != nil {
			continue
		}
		signature := portSignature(slice.Ports)
		for i := range slice.Endpoints {
			e := &slice.Endpoints[i]
			isReady := ptr.Deref(e.Conditions.Ready, true)
			if len(e.Addresses) == 0 || !isReady && ptr.Deref(e.Conditions.Terminating, false) {
				continue
			}
			if n == maxEndpointsAddresses {
				cut = true
				break
			}
			n++
			if byPorts[signature] == nil {
				byPorts[signature] = &corev1.EndpointSubset{Ports: endpointsPorts(slice.Ports)}
			}
			subset := byPorts[signature]
			address := corev1.EndpointAddress{IP: e.Addresses[0], Hostname: ptr.Deref(e.Hostname, ""), NodeName: e.NodeName, TargetRef: e.TargetRef}
			if isReady {
				subset.Addresses = append(subset.Addresses, address)
			} else {
				subset.NotReadyAddresses = append(subset.NotReadyAddresses, address)
			}
		}
	}
	for _, signature := range slices.Sorted(maps.Keys(byPorts)) {
		subsets = append(subsets, *byPorts[signature])
	}
	return subsets, cut
}

func endpointsPorts(ports []discoveryv1.EndpointPort) []corev1.EndpointPort {
	var out []corev1.EndpointPort
	for _, p := range ports {
		if p.Port != nil { // nil means every port, and Endpoints have no form for that
			out = append(out, corev1.EndpointPort{Name: ptr.Deref(p.Name, ""), Protocol: ptr.Deref(p.Protocol, corev1.ProtocolTCP), Port: *p.Port, AppProtocol: p.AppProtocol})
		}
	}
	return out
}

// mirrorSlices are the slices that are copied from Endpoints.
func mirrorSlices(service *corev1.Service, e *corev1.Endpoints) *sliceFamily {
	wanted := map[string]string{}
	maps.Copy(wanted, e.Labels)
	wanted[discoveryv1.LabelServiceName], wanted[discoveryv1.LabelManagedBy] = service.Name, mirrorManager
	if service.Spec.ClusterIP == corev1.ClusterIPNone {
		wanted[corev1.IsHeadlessService] = ""
	}
	yes := true
	return &sliceFamily{
		namespace: e.Namespace, name: e.Name, seed: string(e.UID), labels: wanted,
		owners: []metav1.OwnerReference{{APIVersion: "v1", Kind: "Endpoints", Name: e.Name, UID: e.UID, Controller: &yes, BlockOwnerDeletion: &yes}},
		needs:  func(c *change) *change { return c.exists(service).same(e) },
		id:     func(e *discoveryv1.Endpoint) string { return e.Addresses[0] },
	}
}

// groupSubsets turns Endpoints into the form of slices. An address that occurs twice
// with the same ports counts once.
func groupSubsets(subsets []corev1.EndpointSubset) map[string]*portGroup {
	groups := map[string]*portGroup{}
	known := map[[2]string]bool{} // ports and address
	for i := range subsets {
		var ports []discoveryv1.EndpointPort
		for j := range subsets[i].Ports {
			p := &subsets[i].Ports[j]
			ports = append(ports, discoveryv1.EndpointPort{Name: &p.Name, Protocol: &p.Protocol, Port: &p.Port, AppProtocol: p.AppProtocol})
		}
		signature := portSignature(ports)
		if groups[signature] == nil {
			groups[signature] = &portGroup{ports: ports}
		}
		add := func(addresses []corev1.EndpointAddress, isReady bool) {
			for j := range addresses {
				if ip, ok := ipv4(addresses[j].IP); ok && !known[[2]string{signature, ip}] {
					known[[2]string{signature, ip}] = true
					groups[signature].endpoints = append(groups[signature].endpoints, mirrored(&addresses[j], isReady))
				}
			}
		}
		add(subsets[i].Addresses, true)
		add(subsets[i].NotReadyAddresses, false)
	}
	if len(groups) == 0 {
		groups[""] = &portGroup{}
	}
	return groups
}

func mirrored(a *corev1.EndpointAddress, isReady bool) discoveryv1.Endpoint {
	e := discoveryv1.Endpoint{Addresses: []string{a.IP}, Conditions: discoveryv1.EndpointConditions{Ready: &isReady}, NodeName: a.NodeName, TargetRef: a.TargetRef}
	if a.Hostname != "" {
		e.Hostname = &a.Hostname
	}
	return e
}
