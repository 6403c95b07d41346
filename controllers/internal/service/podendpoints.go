package service

import (
	"cmp"
	"slices"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/controllers/internal/endpointslice"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
)

// podSlices are the slices of a service with a selector.
func podSlices(service *corev1.Service) *endpointslice.Set {
	wanted := map[string]string{}
	for key, text := range service.Labels {
		wanted[key] = text
	}
	wanted[discoveryv1.LabelServiceName] = service.Name
	wanted[discoveryv1.LabelManagedBy] = sliceManager
	if service.Spec.ClusterIP == corev1.ClusterIPNone {
		wanted[corev1.IsHeadlessService] = ""
	}
	return &endpointslice.Set{
		Namespace: service.Namespace, Name: service.Name, Seed: string(service.UID), Labels: wanted, Owners: serviceOwner(service),
		Preconditions: func(c *plan.Change) *plan.Change { return c.IfLive(service) },
		ID: func(e *discoveryv1.Endpoint) string {
			if e.TargetRef == nil { // somebody else has changed the slice
				return ""
			}
			return e.TargetRef.Name + "\x00" + string(e.TargetRef.UID)
		},
	}
}

// groupEndpoints finds out, for each pod of the service with an IP of the family, which port numbers
// it uses. There is at least one group, so that a service without pods gets an empty slice.
func groupEndpoints(service *corev1.Service, family discoveryv1.AddressType, pods []*corev1.Pod, zone func(node string) string) endpointslice.Groups {
	groups := endpointslice.Groups{}
	for _, pod := range pods {
		if podutil.Finished(pod) {
			continue
		}
		for _, address := range endpointslice.PodAddresses(pod) {
			if endpointslice.TypeOf(address) == family {
				group := groups.Of(family, resolvePorts(service, pod))
				group.Endpoints = append(group.Endpoints, endpoint(service, pod, address, zone(pod.Spec.NodeName)))
			}
		}
	}
	if len(groups) == 0 {
		groups.Of(family, resolvePorts(service, nil))
	}
	return groups
}

func endpoint(service *corev1.Service, pod *corev1.Pod, address, zone string) discoveryv1.Endpoint {
	serving, terminating := podutil.Ready(pod), pod.DeletionTimestamp != nil
	isReady := service.Spec.PublishNotReadyAddresses || (serving && !terminating)
	e := discoveryv1.Endpoint{
		Addresses:  []string{address},
		Conditions: discoveryv1.EndpointConditions{Ready: &isReady, Serving: &serving, Terminating: &terminating},
		TargetRef:  &corev1.ObjectReference{Kind: "Pod", Namespace: pod.Namespace, Name: pod.Name, UID: pod.UID},
	}
	if pod.Spec.NodeName != "" {
		node := pod.Spec.NodeName
		e.NodeName = &node
	}
	if zone != "" {
		e.Zone = &zone
	}
	if isReady {
		e.Hints = hints(service, pod.Spec.NodeName, zone)
	}
	if pod.Spec.Hostname != "" && pod.Spec.Subdomain == service.Name {
		hostname := pod.Spec.Hostname
		e.Hostname = &hostname
	}
	return e
}

// hints says which nodes should prefer an endpoint, by the Service's trafficDistribution. It may be nil.
func hints(service *corev1.Service, node, zone string) *discoveryv1.EndpointHints {
	var h discoveryv1.EndpointHints
	switch ptr.Deref(service.Spec.TrafficDistribution, "") {
	case corev1.ServiceTrafficDistributionPreferSameNode:
		if node != "" {
			h.ForNodes = []discoveryv1.ForNode{{Name: node}}
		}
	case corev1.ServiceTrafficDistributionPreferSameZone, "PreferClose": // the earlier name
	default:
		return nil
	}
	if zone != "" {
		h.ForZones = []discoveryv1.ForZone{{Name: zone}}
	}
	if h.ForNodes == nil && h.ForZones == nil {
		return nil
	}
	return &h
}

// resolvePorts returns the port numbers at which a pod serves the service. If the
// service names a port that the pod does not have, that port is left out. Without a pod
// (nil) only ports that are given as numbers are known.
func resolvePorts(service *corev1.Service, pod *corev1.Pod) []discoveryv1.EndpointPort {
	var ports []discoveryv1.EndpointPort
	for i := range service.Spec.Ports {
		port := &service.Spec.Ports[i]
		protocol := cmp.Or(port.Protocol, corev1.ProtocolTCP)
		number, ok := targetPort(port, protocol, pod)
		if !ok {
			continue
		}
		name := port.Name
		ports = append(ports, discoveryv1.EndpointPort{Name: &name, Protocol: &protocol, Port: &number, AppProtocol: port.AppProtocol})
	}
	slices.SortStableFunc(ports, func(a, b discoveryv1.EndpointPort) int { return cmp.Compare(*a.Name, *b.Name) })
	return ports
}

func targetPort(port *corev1.ServicePort, protocol corev1.Protocol, pod *corev1.Pod) (int32, bool) {
	if port.TargetPort.Type == intstr.Int {
		return cmp.Or(port.TargetPort.IntVal, port.Port), true
	}
	if port.TargetPort.StrVal == "" {
		return port.Port, true
	}
	if pod == nil {
		return 0, false
	}
	return containerPort(pod, port.TargetPort.StrVal, protocol)
}

// containerPort is the number of a named port of a pod, if it has one.
func containerPort(pod *corev1.Pod, name string, protocol corev1.Protocol) (int32, bool) {
	for _, containers := range [][]corev1.Container{pod.Spec.Containers, pod.Spec.InitContainers} {
		for i := range containers {
			for _, p := range containers[i].Ports {
				if p.Name == name && cmp.Or(p.Protocol, corev1.ProtocolTCP) == protocol {
					return p.ContainerPort, true
				}
			}
		}
	}
	return 0, false
}
