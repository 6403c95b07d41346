package findings

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/health/findings/internal/nodeloss"
)

type name = types.NamespacedName

func nameOf(o metav1.Object) name { return name{Namespace: o.GetNamespace(), Name: o.GetName()} }

// indexes keep the checks linear. Each is built at its first use, so a healthy cluster needs few.
type indexes struct {
	podsByName      map[name]*corev1.Pod
	podsByLabel     byLabel[*corev1.Pod]
	services        map[name]*corev1.Service
	claims          map[name]*corev1.PersistentVolumeClaim
	volumes         map[name]*corev1.PersistentVolume
	endpoints       map[name][]*discoveryv1.Endpoint      // the ready ones, by Service
	endpointSlices  map[name][]*discoveryv1.EndpointSlice // by Service
	warnings        map[types.UID]*corev1.Event
	outages         map[name]outage
	idleByLabel     byLabel[*Controller]
	localVolumes    map[name]string // nodes by claim
	behindServices  map[name]bool   // by pod
	measured        map[name]measurement
	claimUsers      map[name][]*corev1.Pod
	memberships     *memberships
	volumePlacement *nodeloss.Cluster // has only the volumes
}

func byName[T metav1.Object](index *map[name]T, objects []T) map[name]T {
	if *index == nil {
		*index = make(map[name]T, len(objects))
		for _, o := range objects {
			(*index)[nameOf(o)] = o
		}
	}
	return *index
}

func (v *view) pod(namespace, pod string) *corev1.Pod {
	return byName(&v.podsByName, v.Pods)[name{Namespace: namespace, Name: pod}]
}

func (v *view) service(namespace, service string) *corev1.Service {
	return byName(&v.services, v.Services)[name{Namespace: namespace, Name: service}]
}

// volumeOf returns the volume of a claim, or nil.
func (v *view) volumeOf(claim name) *corev1.PersistentVolume {
	c := byName(&v.claims, v.Claims)[claim]
	if c == nil {
		return nil
	}
	return byName(&v.volumes, v.Volumes)[name{Name: c.Spec.VolumeName}]
}

// byLabel holds objects by namespace and label key, and then by value.
type byLabel[T any] map[name]map[string][]T

func (index byLabel[T]) add(namespace string, labels map[string]string, object T) {
	for key, value := range labels {
		at := name{Namespace: namespace, Name: key}
		if index[at] == nil {
			index[at] = map[string][]T{}
		}
		index[at][value] = append(index[at][value], object)
	}
}

// selectedBy tries the objects that have the rarest label of a Service's selector.
func (index byLabel[T]) selectedBy(s *corev1.Service, labelsOf func(T) map[string]string) (selected []T) {
	var fewest []T
	for key, value := range s.Spec.Selector {
		candidates := index[name{Namespace: s.Namespace, Name: key}][value]
		if len(candidates) == 0 {
			return nil
		} else if fewest == nil || len(candidates) < len(fewest) {
			fewest = candidates
		}
	}
	selector := labels.SelectorFromValidatedSet(s.Spec.Selector)
	for _, object := range fewest {
		if selector.Matches(labels.Set(labelsOf(object))) {
			selected = append(selected, object)
		}
	}
	return selected
}

func (v *view) podsOf(s *corev1.Service) []*corev1.Pod {
	if v.podsByLabel == nil {
		v.podsByLabel = byLabel[*corev1.Pod]{}
		for _, p := range v.Pods {
			v.podsByLabel.add(p.Namespace, p.Labels, p)
		}
	}
	return v.podsByLabel.selectedBy(s, (*corev1.Pod).GetLabels)
}

// idleWorkloadOf returns a workload without a ready pod whose pods the Service would select, or nil.
func (v *view) idleWorkloadOf(s *corev1.Service) *Workload {
	labelsOf := func(c *Controller) map[string]string { return c.Spec.Template.Metadata.Labels }
	if v.idleByLabel == nil {
		v.idleByLabel = byLabel[*Controller]{}
		for _, c := range v.Controllers {
			if w := v.workloads.Named(c); w != nil && w.Kind == c.Kind && w.Ready == 0 && c.Kind != "Job" {
				v.idleByLabel.add(c.Metadata.Namespace, labelsOf(c), c)
			}
		}
	}
	if idle := v.idleByLabel.selectedBy(s, labelsOf); len(idle) > 0 {
		return v.workloads.Named(idle[0])
	}
	return nil
}

func (v *view) readyEndpoints(namespace, service string) []*discoveryv1.Endpoint {
	if v.endpoints == nil {
		v.endpoints = map[name][]*discoveryv1.Endpoint{}
		for _, slice := range v.EndpointSlices {
			at := name{Namespace: slice.Namespace, Name: slice.Labels[discoveryv1.LabelServiceName]}
			ready := slices.Grow(v.endpoints[at], len(slice.Endpoints))
			for i := range slice.Endpoints {
				if e := &slice.Endpoints[i]; ptr.Deref(e.Conditions.Ready, true) {
					ready = append(ready, e)
				}
			}
			v.endpoints[at] = ready
		}
	}
	return v.endpoints[name{Namespace: namespace, Name: service}]
}

func (v *view) slicesOf(service name) []*discoveryv1.EndpointSlice {
	if v.endpointSlices == nil {
		v.endpointSlices = map[name][]*discoveryv1.EndpointSlice{}
		for _, slice := range v.EndpointSlices {
			at := name{Namespace: slice.Namespace, Name: slice.Labels[discoveryv1.LabelServiceName]}
			v.endpointSlices[at] = append(v.endpointSlices[at], slice)
		}
	}
	return v.endpointSlices[service]
}

func eventTime(e *corev1.Event) time.Time { return later(e.LastTimestamp.Time, e.EventTime.Time) }

// latestWarning returns the message of the newest warning about an object, or "".
func (v *view) latestWarning(uid types.UID) string {
	if v.warnings == nil {
		v.warnings = map[types.UID]*corev1.Event{}
		for _, e := range v.Warnings {
			if known := v.warnings[e.InvolvedObject.UID]; known == nil || eventTime(e).After(eventTime(known)) {
				v.warnings[e.InvolvedObject.UID] = e
			}
		}
	}
	if e := v.warnings[uid]; e != nil {
		return e.Message
	}
	return ""
}

// nodesOfClaims returns the node of each claim that is bound to a local volume.
func (v *view) nodesOfClaims() map[name]string {
	if v.localVolumes == nil {
		v.localVolumes = map[name]string{}
		hostnames := map[string]string{}
		for _, n := range v.Nodes {
			hostnames[n.Labels[corev1.LabelHostname]] = n.Name
		}
		for _, volume := range v.Volumes {
			node, claim := resource.NodeOfVolume(volume), volume.Spec.ClaimRef
			if node == "" || claim == nil || volume.Status.Phase != corev1.VolumeBound {
				continue
			}
			if hostnames[node] != "" {
				node = hostnames[node]
			}
			v.localVolumes[name{Namespace: claim.Namespace, Name: claim.Name}] = node
		}
	}
	return v.localVolumes
}

// claimsOf is wire.PodClaims with the pod's namespace.
func claimsOf(p *corev1.Pod) (claims []name) {
	for _, claim := range wire.PodClaims(p) {
		claims = append(claims, name{Namespace: p.Namespace, Name: claim})
	}
	return claims
}

// outlives reports whether one of the pod's claims stays when the pod is deleted.
func outlives(claim name, p *corev1.Pod) bool {
	return slices.Contains(wire.PersistentClaims(p), claim.Name)
}
