package servicespec

import (
	"fmt"
	"reflect"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource/internal/defaults"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/lentports"
	"github.com/shepherd-project/shepherd/api/wire/vipstate"
)

// KeepAllocated lets a client that sends its manifest again leave out what was
// allocated: cluster IPs and node ports stay.
func KeepAllocated(n, o *corev1.Service) {
	if n.Spec.Type == corev1.ServiceTypeExternalName || o.Spec.Type == corev1.ServiceTypeExternalName {
		return
	}
	if owner, ok := o.Annotations[wire.AnnotationVIPOwner]; ok && n.Spec.Type == corev1.ServiceTypeLoadBalancer {
		if n.Annotations == nil {
			n.Annotations = map[string]string{}
		}
		n.Annotations[wire.AnnotationVIPOwner] = owner
		// A client that named a standby could make the leader expect heartbeats from an idle node.
		delete(n.Annotations, vipstate.Annotation)
		if failover, ok := o.Annotations[vipstate.Annotation]; ok {
			n.Annotations[vipstate.Annotation] = failover
		}
	}
	if lentports.Borrows(o) { // the node that a client named would announce the cluster's VIP
		delete(n.Annotations, wire.AnnotationVIPOwner)
		delete(n.Annotations, vipstate.Annotation)
	}
	if (n.Spec.ClusterIP == "" || n.Spec.ClusterIP == o.Spec.ClusterIP) && len(n.Spec.ClusterIPs) == 0 {
		n.Spec.ClusterIP = o.Spec.ClusterIP
		n.Spec.ClusterIPs = append([]string(nil), o.Spec.ClusterIPs...)
	}
	if !HasNodePorts(&n.Spec) || !HasNodePorts(&o.Spec) {
		return
	}
	keepNodePorts(n, o, func(p corev1.ServicePort) string { return p.Name })
	keepNodePorts(n, o, func(p corev1.ServicePort) string { return fmt.Sprint(p.Port, p.Protocol) }) // a renamed port
	if NeedsHealthCheckPort(&n.Spec) && NeedsHealthCheckPort(&o.Spec) {
		defaults.Value(&n.Spec.HealthCheckNodePort, o.Spec.HealthCheckNodePort)
	}
}

// keepNodePorts gives a port without a node port that of the old port with the same key, if it is free.
func keepNodePorts(n, o *corev1.Service, key func(corev1.ServicePort) string) {
	used, former := map[int32]bool{}, map[string]int32{}
	for _, p := range n.Spec.Ports {
		used[p.NodePort] = true
	}
	for _, p := range o.Spec.Ports {
		former[key(p)] = p.NodePort
	}
	for i, p := range n.Spec.Ports {
		if port := former[key(p)]; !used[port] {
			defaults.Value(&n.Spec.Ports[i].NodePort, port)
		}
	}
}

// DropTypeDependentFields clears the fields that only the former type of the Service had, if the
// client left them unchanged.
func DropTypeDependentFields(n, o *corev1.Service) {
	now, was := &n.Spec, &o.Spec
	if now.Type == corev1.ServiceTypeExternalName && was.Type != now.Type && now.ClusterIP == was.ClusterIP {
		now.ClusterIP, now.ClusterIPs = "", nil
		now.IPFamilies, now.IPFamilyPolicy, now.InternalTrafficPolicy = nil, nil, nil
	}
	if was.Type == corev1.ServiceTypeExternalName && now.Type != was.Type {
		clearIfUnchanged(&now.ExternalName, was.ExternalName)
	}
	if HasNodePorts(was) && !HasNodePorts(now) {
		former := map[int32]bool{}
		for _, p := range was.Ports {
			former[p.NodePort] = true
		}
		for i := range now.Ports {
			if former[now.Ports[i].NodePort] {
				now.Ports[i].NodePort = 0
			}
		}
	}
	if !isExternal(now) {
		clearIfUnchanged(&now.ExternalTrafficPolicy, was.ExternalTrafficPolicy)
	}
	if !NeedsHealthCheckPort(now) {
		clearIfUnchanged(&now.HealthCheckNodePort, was.HealthCheckNodePort)
	}
	if now.Type == corev1.ServiceTypeLoadBalancer {
		return
	}
	n.Status.LoadBalancer = corev1.LoadBalancerStatus{}
	if was.Type == corev1.ServiceTypeLoadBalancer {
		clearIfUnchanged(&now.AllocateLoadBalancerNodePorts, was.AllocateLoadBalancerNodePorts)
		clearIfUnchanged(&now.LoadBalancerClass, was.LoadBalancerClass)
		clearIfUnchanged(&now.LoadBalancerIP, was.LoadBalancerIP)
		clearIfUnchanged(&now.LoadBalancerSourceRanges, was.LoadBalancerSourceRanges)
	}
}

// clearIfUnchanged zeroes a field that has its old value.
func clearIfUnchanged[T any](now *T, was T) {
	if reflect.DeepEqual(*now, was) {
		*now = *new(T)
	}
}
