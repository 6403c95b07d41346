package service

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/endpointslice"
)

// isAvoided reports whether a node has an early verdict, or seems half alive.
func isAvoided(node *corev1.Node) bool {
	return wire.VerdictOf(node) != wire.Reachable ||
		wire.NodeCondition(node, wire.ConditionAvoided).Status == corev1.ConditionTrue
}

// keptNames has the pods that are withdrawn from a Service, but keep their own DNS names, such as db-0.db. No
// other pod stands in for such a name. An endpoint's conditions cannot say that: other proxies send traffic
// to whatever is ready or serving.
type keptNames map[types.UID]bool

func (k keptNames) annotate(slice *discoveryv1.EndpointSlice) {
	var addresses []string
	for _, e := range slice.Endpoints {
		if k[e.TargetRef.UID] {
			addresses = append(addresses, e.Addresses[0])
		}
	}
	delete(slice.Annotations, wire.AnnotationKeptNames)
	if len(addresses) > 0 {
		metav1.SetMetaDataAnnotation(&slice.ObjectMeta, wire.AnnotationKeptNames, strings.Join(addresses, ","))
	}
}

// avoidUnreachable gives the endpoints on such nodes the conditions of an unready pod, and adds to kept. The
// diagnosis may be wrong, so an endpoint stays if no reachable one serves one of its ports.
func avoidUnreachable(
	service *corev1.Service, groups endpointslice.Groups, unreachable func(node string) bool, kept keptNames,
) {
	if ptr.Deref(service.Spec.InternalTrafficPolicy, "") == corev1.ServiceInternalTrafficPolicyLocal {
		return // each node's endpoints are the last ones of its own clients
	}
	lost := func(e *discoveryv1.Endpoint) bool { return e.NodeName != nil && unreachable(*e.NodeName) }
	standsIn := func(e discoveryv1.Endpoint) bool {
		return *e.Conditions.Serving && !*e.Conditions.Terminating && !lost(&e)
	}
	served, anyServed := map[string]bool{}, false // by port name
	for _, g := range groups {
		if slices.ContainsFunc(g.Endpoints, standsIn) {
			anyServed = true
			for _, port := range g.Ports {
				served[*port.Name] = true
			}
		}
	}
	for _, g := range groups {
		if !anyServed || slices.ContainsFunc(g.Ports, func(port discoveryv1.EndpointPort) bool { return !served[*port.Name] }) {
			continue
		}
		for i := range g.Endpoints {
			e := &g.Endpoints[i]
			if !lost(e) {
				continue
			}
			published := service.Spec.PublishNotReadyAddresses
			kept[e.TargetRef.UID] = *e.Conditions.Ready && e.Hostname != nil && !published
			e.Conditions.Ready, e.Conditions.Serving = ptr.To(published), ptr.To(false)
		}
	}
}
