package findings

import (
	"time"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource"
)

type name = types.NamespacedName

func nameOf(o metav1.Object) name { return name{Namespace: o.GetNamespace(), Name: o.GetName()} }

// indexes keep the checks linear. Each is built at its first use, so a healthy cluster needs few.
type indexes struct {
	podsByName   map[name]*corev1.Pod
	podsByLabel  map[name]map[string][]*corev1.Pod // by namespace and key, then by value
	services     map[name]*corev1.Service
	claims       map[name]*corev1.PersistentVolumeClaim
	endpoints    map[name][]discoveryv1.Endpoint // the ready ones, by Service
	warnings     map[types.UID]*corev1.Event
	outages      map[name]outage
	controllers  map[string][]*Controller // by namespace
	localVolumes map[name]string          // nodes by claim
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

func (v *verdict) pod(namespace, pod string) *corev1.Pod {
	return byName(&v.podsByName, v.Pods)[name{Namespace: namespace, Name: pod}]
}

func (v *verdict) service(namespace, service string) *corev1.Service {
	return byName(&v.services, v.Services)[name{Namespace: namespace, Name: service}]
}

// labelled returns the pods of a namespace that have a label, by its value.
func (v *verdict) labelled(namespace, key string) map[string][]*corev1.Pod {
	if v.podsByLabel == nil {
		v.podsByLabel = map[name]map[string][]*corev1.Pod{}
		for _, p := range v.Pods {
			for key, value := range p.Labels {
				at := name{Namespace: p.Namespace, Name: key}
				if v.podsByLabel[at] == nil {
					v.podsByLabel[at] = map[string][]*corev1.Pod{}
				}
				v.podsByLabel[at][value] = append(v.podsByLabel[at][value], p)
			}
		}
	}
	return v.podsByLabel[name{Namespace: namespace, Name: key}]
}

// controllersIn returns the workloads of a namespace that could serve, and have no ready pod.
func (v *verdict) controllersIn(namespace string) []*Controller {
	if v.controllers == nil {
		v.controllers = map[string][]*Controller{}
		for _, c := range v.Controllers {
			if w := v.workloads.Named(c); w != nil && w.Kind == c.Kind && w.Ready == 0 && c.Kind != "Job" && c.Kind != "CronJob" {
				v.controllers[c.Metadata.Namespace] = append(v.controllers[c.Metadata.Namespace], c)
			}
		}
	}
	return v.controllers[namespace]
}

func (v *verdict) readyEndpoints(namespace, service string) []discoveryv1.Endpoint {
	if v.endpoints == nil {
		v.endpoints = map[name][]discoveryv1.Endpoint{}
		for _, slice := range v.EndpointSlices {
			at := name{Namespace: slice.Namespace, Name: slice.Labels[discoveryv1.LabelServiceName]}
			for _, e := range slice.Endpoints {
				if ptr.Deref(e.Conditions.Ready, true) {
					v.endpoints[at] = append(v.endpoints[at], e)
				}
			}
		}
	}
	return v.endpoints[name{Namespace: namespace, Name: service}]
}

func eventTime(e *corev1.Event) time.Time { return later(e.LastTimestamp.Time, e.EventTime.Time) }

// latestWarning returns the message of the newest warning about an object, or "".
func (v *verdict) latestWarning(uid types.UID) string {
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
func (v *verdict) nodesOfClaims() map[name]string {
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

// claimsOf returns the claims that a pod mounts.
func claimsOf(p *corev1.Pod) (claims []name) {
	for i := range p.Spec.Volumes {
		if source := p.Spec.Volumes[i].PersistentVolumeClaim; source != nil {
			claims = append(claims, name{Namespace: p.Namespace, Name: source.ClaimName})
		}
	}
	return claims
}
