package service

import (
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/endpointslice"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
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

// EndpointsController returns the controller that mirrors between Endpoints and EndpointSlices.
func EndpointsController(c *config.Config) plan.Controller {
	return plan.Controller{
		Name:    "endpoints",
		Period:  c.ServicePeriod,
		Kinds:   []string{res.Services, res.EndpointSlices, res.Endpoints},
		Affects: affectsEndpoints,
		Sweeps:  []string{res.Services, res.EndpointSlices, res.Endpoints},
		Plan:    planEndpoints,
	}
}

// planEndpoints makes Endpoints, which older clients use, and EndpointSlices say the
// same. Normally the slices of a service are copied into its Endpoints. If the service
// has no selector and somebody else has written its Endpoints, these are copied into
// slices.
func planEndpoints(w *plan.World) (*plan.Plan, error) {
	p := &plan.Plan{}
	for service := range plan.Each[*corev1.Service](w, p, res.Services) {
		if service.DeletionTimestamp == nil {
			planEndpointsOf(w, p, service)
		}
	}
	dropEndpoints(w, p)
	dropStraySlices(w, p, mirrorManager)
	return p, w.Err
}

func affectsEndpoints(i *plan.Impact) {
	if i.Key.Resource != res.EndpointSlices {
		i.Add(endpointslice.ServiceKey(i.Key.Namespace, i.Key.Name))
		i.Add(endpointsKey(i.Key))
	}
	if i.Key.Resource != res.Endpoints {
		addServiceAndSlices(i)
	}
}

func endpointsKey(service fsm.Key) fsm.Key {
	return fsm.Key{Resource: res.Endpoints, Namespace: service.Namespace, Name: service.Name}
}

// planEndpointsOf does that for one service.
func planEndpointsOf(w *plan.World, p *plan.Plan, service *corev1.Service) {
	key, live := plan.KeyOf(service), w.NamespaceActive(service.Namespace)
	e, found := plan.Decode[*corev1.Endpoints](w, w.View.Get(endpointsKey(key)))
	if found && e.DeletionTimestamp != nil {
		return
	}
	mirrored, sources := slicesOf(w, service, mirrorManager)
	named := service.Spec.Type == corev1.ServiceTypeExternalName
	written := found && e.Labels[endpointsLabel] != endpointsManager
	if written && !named && !selects(service) && e.Labels[discoveryv1.LabelSkipMirror] != "true" {
		p.Add(mirrorSlices(service, e).Reconcile(w, groupSubsets(e.Subsets, endpointslice.Types(service)[0]), mirrored, live)...)
		return
	}
	dropSlices(w, p, key, mirrored...)
	ofPods, _ := slicesOf(w, service, sliceManager)
	switch {
	case !named && !selects(service) && found && !written && len(ofPods) > 0:
		p.Add(handOver(service, e))
	case !named && (selects(service) || len(sources) > 0 && !written):
		p.Add(writeEndpoints(w, service, e, sources, live))
	case found && !written:
		p.Add((&plan.Change{}).IfLive(service).Delete(e, w.Now))
	}
}

// handOver leaves the Endpoints of a Service that has lost its selector to the user. They keep their addresses, so
// that clients are served until the user writes others.
func handOver(service *corev1.Service, e *corev1.Endpoints) *plan.Change {
	updated := e.DeepCopy()
	delete(updated.Labels, endpointsLabel)
	return (&plan.Change{}).IfLive(service).Update(e, updated)
}

// dropEndpoints deletes this controller's own Endpoints if they have no Service. Those of others go only with the
// removal of a Service, by resource.DeleteEndpointsWith: some programs use Endpoints without one to elect a leader.
func dropEndpoints(w *plan.World, p *plan.Plan) {
	for key := range w.Keys(p, res.Endpoints) {
		service := endpointslice.ServiceKey(key.Namespace, key.Name)
		if w.View.Get(service) != nil {
			continue
		}
		if e, ok := plan.Decode[*corev1.Endpoints](w, w.View.Get(key)); ok && e.DeletionTimestamp == nil && e.Labels[endpointsLabel] == endpointsManager {
			p.Add((&plan.Change{}).IfAbsent(service).Delete(e, w.Now))
		}
	}
}

// writeEndpoints copies a service's slices into its Endpoints. current is nil if there
// are none yet.
func writeEndpoints(w *plan.World, service *corev1.Service, current *corev1.Endpoints, sources []*discoveryv1.EndpointSlice, live bool) *plan.Change {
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
	if len(service.Spec.Ports) > 0 { // Endpoints omit the pods that have none of the named ports
		sources = slices.DeleteFunc(sources, func(s *discoveryv1.EndpointSlice) bool { return len(s.Ports) == 0 })
	}
	subsets, truncated := subsetsOf(sources, endpointslice.Types(service)[0])
	wanted.Subsets = subsets
	delete(wanted.Annotations, corev1.EndpointsOverCapacity)
	if truncated {
		if wanted.Annotations == nil {
			wanted.Annotations = map[string]string{}
		}
		wanted.Annotations[corev1.EndpointsOverCapacity] = "truncated"
	}
	c := &plan.Change{}
	switch {
	case current == nil && live:
		w.PrepareForCreate(wanted)
		c.IfNamespaceActive(service.Namespace).IfExists(service).Create(wanted)
	case current != nil && !plan.SameBytes(current, wanted):
		c.IfExists(service).Update(current, wanted)
	}
	return c
}

// subsetsOf converts the slices of one family to the subsets of Endpoints. Each address is either ready
// or not ready; those of terminating pods are omitted. truncated is set if there were too many.
func subsetsOf(sources []*discoveryv1.EndpointSlice, family discoveryv1.AddressType) (subsets []corev1.EndpointSubset, truncated bool) {
	byPorts := map[string]*corev1.EndpointSubset{}
	n := 0
	for _, slice := range sources {
		if slice.AddressType != family || slice.DeletionTimestamp != nil {
			continue
		}
		signature := endpointslice.PortSignature(slice.Ports)
		for i := range slice.Endpoints {
			e := &slice.Endpoints[i]
			isReady := ptr.Deref(e.Conditions.Ready, true)
			if len(e.Addresses) == 0 || !isReady && ptr.Deref(e.Conditions.Terminating, false) {
				continue
			}
			if n == maxEndpointsAddresses {
				truncated = true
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
	return subsets, truncated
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
func mirrorSlices(service *corev1.Service, e *corev1.Endpoints) *endpointslice.Set {
	wanted := map[string]string{}
	maps.Copy(wanted, e.Labels)
	wanted[discoveryv1.LabelServiceName], wanted[discoveryv1.LabelManagedBy] = service.Name, mirrorManager
	if service.Spec.ClusterIP == corev1.ClusterIPNone {
		wanted[corev1.IsHeadlessService] = ""
	}
	yes := true
	return &endpointslice.Set{
		Namespace: e.Namespace, Name: e.Name, Seed: string(e.UID), Labels: wanted,
		Owners:        []metav1.OwnerReference{{APIVersion: "v1", Kind: "Endpoints", Name: e.Name, UID: e.UID, Controller: &yes, BlockOwnerDeletion: &yes}},
		Preconditions: func(c *plan.Change) *plan.Change { return c.IfExists(service).IfUnchanged(e) },
		ID:            func(e *discoveryv1.Endpoint) string { return e.Addresses[0] },
	}
}

// groupSubsets turns Endpoints into the form of slices. An address that occurs twice
// with the same ports counts once. An empty slice is of the primary family.
func groupSubsets(subsets []corev1.EndpointSubset, primary discoveryv1.AddressType) endpointslice.Groups {
	groups := endpointslice.Groups{}
	known := map[[2]string]bool{} // ports and address
	for i := range subsets {
		var ports []discoveryv1.EndpointPort
		for j := range subsets[i].Ports {
			p := &subsets[i].Ports[j]
			ports = append(ports, discoveryv1.EndpointPort{Name: &p.Name, Protocol: &p.Protocol, Port: &p.Port, AppProtocol: p.AppProtocol})
		}
		signature := endpointslice.PortSignature(ports)
		add := func(addresses []corev1.EndpointAddress, isReady bool) {
			for j := range addresses {
				ip := addresses[j].IP
				if family := endpointslice.TypeOf(ip); family != "" && !known[[2]string{signature, ip}] {
					known[[2]string{signature, ip}] = true
					group := groups.Of(family, ports)
					group.Endpoints = append(group.Endpoints, mirrored(&addresses[j], isReady))
				}
			}
		}
		add(subsets[i].Addresses, true)
		add(subsets[i].NotReadyAddresses, false)
		if len(subsets[i].Addresses)+len(subsets[i].NotReadyAddresses) == 0 {
			groups.Of(primary, ports)
		}
	}
	if len(groups) == 0 {
		groups.Of(primary, nil)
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
