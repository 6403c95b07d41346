package service

import (
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/endpointslice"
)

// isAvoided reports whether a node has an early verdict, or seems half alive.
func isAvoided(node *corev1.Node) bool {
	return wire.VerdictOf(node) != wire.Reachable ||
		wire.NodeCondition(node, wire.ConditionAvoided).Status == corev1.ConditionTrue
}

// avoidUnreachable marks the endpoints on such nodes as not ready. The diagnosis may be
// wrong, so an endpoint stays if no reachable one serves one of its ports.
//
// No other pod stands in for a pod's own name, such as db-0.db. Its endpoint therefore goes on serving,
// and the node-local DNS server resolves only that name to it.
func avoidUnreachable(service *corev1.Service, groups endpointslice.Groups, unreachable func(node string) bool) {
	if service.Spec.PublishNotReadyAddresses || ptr.Deref(service.Spec.InternalTrafficPolicy, "") == corev1.ServiceInternalTrafficPolicyLocal {
		return // readiness does not matter, or each node's endpoints are the last ones of its own clients
	}
	lost := func(e *discoveryv1.Endpoint) bool { return e.NodeName != nil && unreachable(*e.NodeName) }
	served, anyServed := map[string]bool{}, false // by port name
	for _, g := range groups {
		if slices.ContainsFunc(g.Endpoints, func(e discoveryv1.Endpoint) bool { return *e.Conditions.Ready && !lost(&e) }) {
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
			keepsName := *e.Conditions.Ready && e.Hostname != nil
			e.Conditions.Ready, e.Conditions.Serving = ptr.To(false), ptr.To(keepsName)
		}
	}
}
