// Package service keeps the EndpointSlices, Endpoints, cluster IP reservations and IPAddress objects
// of Services.
package service

import (
	"maps"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/endpointslice"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// sliceManager is the managed-by label of the slices that this controller writes.
// Kubernetes' own controller uses the same.
const sliceManager = "endpointslice-controller.k8s.io"

// Controller returns the controller of EndpointSlices and cluster IPs.
func Controller(c *config.Config) plan.Controller {
	return plan.Controller{
		Name:    "service",
		Period:  c.ServicePeriod,
		Kinds:   []string{res.Services, res.EndpointSlices, res.Pods, res.Nodes, fsm.ReservationResource},
		Affects: affects,
		Sweeps:  []string{res.Services, res.EndpointSlices},
		Plan:    Plan,
	}
}

// Plan keeps the EndpointSlices of services with a selector, and the reservations
// of cluster IPs.
//
// A slice only repeats what the pods say, and the next pass corrects it. So its command
// does not depend on the versions of the pods: pods change often, and each change would
// make the state machine reject the whole slice. It depends on the service and on the slice.
func Plan(w *plan.World) (*plan.Plan, error) {
	p := &plan.Plan{}
	zone := plan.Memoize(func(name string) string {
		if node := plan.Lookup[*corev1.Node](w, res.Nodes, "", name); node != nil {
			return node.Labels[corev1.LabelTopologyZone]
		}
		return ""
	})
	unreachable := plan.Memoize(func(name string) bool {
		node := plan.Lookup[*corev1.Node](w, res.Nodes, "", name)
		return node != nil && isAvoided(node)
	})
	for service := range plan.Each[*corev1.Service](w, p, res.Services) {
		if service.DeletionTimestamp != nil {
			continue
		}
		planClusterIP(w, p, service)
		ours, _ := slicesOf(w, service, sliceManager)
		if !selects(service) {
			// After the removal of a selector, the slices serve until those of the Endpoints replace them.
			mirrored, _ := slicesOf(w, service, mirrorManager)
			if len(mirrored) > 0 || service.Spec.Type == corev1.ServiceTypeExternalName {
				dropSlices(w, p, plan.KeyOf(service), ours...)
			}
			continue
		}
		pods := plan.Selected[*corev1.Pod](w, res.Pods, service.Namespace, labels.SelectorFromValidatedSet(service.Spec.Selector))
		groups, kept := endpointslice.Groups{}, keptNames{}
		for _, family := range endpointslice.Types(service) {
			ofFamily := groupEndpoints(service, family, pods, zone)
			avoidUnreachable(service, ofFamily, unreachable, kept)
			maps.Copy(groups, ofFamily)
		}
		set := podSlices(service)
		set.Annotate = kept.annotate
		p.Add(set.Reconcile(w, groups, ours, w.NamespaceActive(service.Namespace))...)
	}
	dropStraySlices(w, p, sliceManager)
	return p, w.Err
}

func affects(i *plan.Impact) {
	addServices := func(pods []*corev1.Pod) {
		for _, pod := range pods {
			if len(endpointslice.PodAddresses(pod)) > 0 {
				i.AddSelecting(res.Services, pod)
			}
		}
	}
	switch i.Key.Resource {
	case res.Pods:
		addServices(plan.Versions[*corev1.Pod](i))
	case res.Nodes:
		if n := plan.Versions[*corev1.Node](i); len(n) < 2 || n[0].Labels[corev1.LabelTopologyZone] != n[1].Labels[corev1.LabelTopologyZone] ||
			isAvoided(n[0]) != isAvoided(n[1]) {
			addServices(plan.Find[*corev1.Pod](i.World, index.OnNode(i.Key.Name)))
		}
	case fsm.ReservationResource:
		i.AddAll(i.Index().Find(index.Claims(i.Key)))
	default:
		addServiceAndSlices(i)
	}
}

// addServiceAndSlices is for the change of a Service or of an EndpointSlice.
func addServiceAndSlices(i *plan.Impact) {
	i.Add(i.Key)
	if i.Key.Resource == res.EndpointSlices {
		for _, slice := range plan.Versions[*discoveryv1.EndpointSlice](i) {
			i.Add(endpointslice.ServiceOf(slice))
		}
	} else if i.Deleted || i.Object.Deleting {
		i.AddAll(i.Index().Find(endpointslice.OfService(i.Key)))
	}
}

// slicesOf returns the slices of a service: those of one manager, and the others.
func slicesOf(w *plan.World, service *corev1.Service, manager string) (managed, others []*discoveryv1.EndpointSlice) {
	for _, slice := range plan.Find[*discoveryv1.EndpointSlice](w, endpointslice.OfService(plan.KeyOf(service))) {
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
func dropStraySlices(w *plan.World, p *plan.Plan, manager string) {
	for slice := range plan.Each[*discoveryv1.EndpointSlice](w, p, res.EndpointSlices) {
		service := w.View.Get(endpointslice.ServiceOf(slice))
		stray := service == nil || service.Deleting
		if slice.Labels[discoveryv1.LabelManagedBy] == manager && stray && !isOrphaned(w, slice, service) {
			dropSlices(w, p, endpointslice.ServiceOf(slice), slice)
		}
	}
}

// isOrphaned reports whether the deletion of a Service has asked to keep a slice. service is nil if it is gone.
func isOrphaned(w *plan.World, slice *discoveryv1.EndpointSlice, service *fsm.Object) bool {
	if deleted, ok := plan.Decode[*corev1.Service](w, service); ok {
		return plan.HasFinalizer(deleted, metav1.FinalizerOrphanDependents)
	}
	return len(slice.OwnerReferences) == 0
}

// dropSlices removes slices, unless their service changes first.
func dropSlices(w *plan.World, p *plan.Plan, service fsm.Key, unwanted ...*discoveryv1.EndpointSlice) {
	c := &plan.Change{}
	if o := w.View.Get(service); o != nil {
		c.Pre = append(c.Pre, fsm.Precondition{Key: service, UID: o.UID, Revision: o.Modified})
	} else if service.Name != "" {
		c.IfAbsent(service)
	}
	for _, slice := range unwanted {
		if slice.DeletionTimestamp == nil {
			c.Delete(slice, w.Now)
		}
	}
	p.Add(c)
}

// serviceOwner is the reference from a slice to its service.
func serviceOwner(service *corev1.Service) []metav1.OwnerReference {
	yes := true
	return []metav1.OwnerReference{{APIVersion: "v1", Kind: "Service", Name: service.Name, UID: service.UID,
		Controller: &yes, BlockOwnerDeletion: &yes}}
}
