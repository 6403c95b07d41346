package resource

import (
	"fmt"
	"reflect"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/wire"
)

var serviceKind = define(
	Kind{
		GVK: corev1.SchemeGroupVersion.WithKind("Service"), Resource: "services", Singular: "service",
		ShortNames: []string{"svc"}, Categories: []string{"all"}, Namespaced: true,
		UnconditionalUpdate: true, CreateOnUpdate: true,
		Subresources: []Subresource{
			{Name: "proxy", GVK: corev1.SchemeGroupVersion.WithKind("ServiceProxyOptions"), Verbs: []string{"create", "delete", "get", "patch", "update"}},
		},
	},
	func() *corev1.Service { return &corev1.Service{} },
	func() runtime.Object { return &corev1.ServiceList{} },
	typed[*corev1.Service]{
		name:     apivalidation.NameIsDNSLabel,
		defaults: defaultService,
		create: func(s *corev1.Service) {
			s.Status = corev1.ServiceStatus{}
			normalizeClusterIPs(s)
		},
		update: func(n, o *corev1.Service) {
			normalizeClusterIPs(n)
			keepAllocated(n, o)
			dropUnneeded(n, o)
		},
		setStatus: func(dst, src *corev1.Service) { dst.Status = src.Status },
		statusUpdate: func(n, _ *corev1.Service) {
			for i := range n.Status.LoadBalancer.Ingress {
				if in := &n.Status.LoadBalancer.Ingress[i]; in.IP != "" {
					setPointer(&in.IPMode, corev1.LoadBalancerIPModeVIP)
				}
			}
		},
		validate:             validateService,
		validateUpdate:       validateServiceUpdate,
		validateStatusUpdate: validateServiceStatus,
		fields: func(s *corev1.Service) fields.Set {
			return fields.Set{"spec.clusterIP": s.Spec.ClusterIP, "spec.type": string(s.Spec.Type)}
		},
		columns: []metav1.TableColumnDefinition{
			nameColumn,
			column("Type", "string", corev1.ServiceSpec{}.SwaggerDoc()["type"]),
			column("Cluster-IP", "string", corev1.ServiceSpec{}.SwaggerDoc()["clusterIP"]),
			column("External-IP", "string", corev1.ServiceSpec{}.SwaggerDoc()["externalIPs"]),
			column("Port(s)", "string", corev1.ServiceSpec{}.SwaggerDoc()["ports"]),
			ageColumn,
			wide("Selector", "string", corev1.ServiceSpec{}.SwaggerDoc()["selector"]),
		},
		row: serviceRow,
	},
)

// AnnotationHolder is [wire.AnnotationVIPOwner].
const AnnotationHolder = wire.AnnotationVIPOwner

// Session affinity by client address lasts three hours unless told otherwise.
const clientIPSeconds = 10800

func defaultService(s *corev1.Service) {
	spec := &s.Spec
	setDefault(&spec.SessionAffinity, corev1.ServiceAffinityNone)
	if spec.SessionAffinity == corev1.ServiceAffinityNone {
		spec.SessionAffinityConfig = nil
	}
	if spec.SessionAffinity == corev1.ServiceAffinityClientIP &&
		(spec.SessionAffinityConfig == nil || spec.SessionAffinityConfig.ClientIP == nil || spec.SessionAffinityConfig.ClientIP.TimeoutSeconds == nil) {
		spec.SessionAffinityConfig = &corev1.SessionAffinityConfig{
			ClientIP: &corev1.ClientIPConfig{TimeoutSeconds: ptr.To[int32](clientIPSeconds)},
		}
	}
	setDefault(&spec.Type, corev1.ServiceTypeClusterIP)
	for i := range spec.Ports {
		p := &spec.Ports[i]
		setDefault(&p.Protocol, corev1.ProtocolTCP)
		if p.TargetPort == intstr.FromInt32(0) || p.TargetPort == intstr.FromString("") {
			p.TargetPort = intstr.FromInt32(p.Port)
		}
	}
	if isExternal(spec) {
		setDefault(&spec.ExternalTrafficPolicy, corev1.ServiceExternalTrafficPolicyCluster)
	}
	if spec.Type == corev1.ServiceTypeExternalName {
		return
	}
	if spec.InternalTrafficPolicy == nil {
		spec.InternalTrafficPolicy = ptr.To(corev1.ServiceInternalTrafficPolicyCluster)
	}
	if spec.Type == corev1.ServiceTypeLoadBalancer && spec.AllocateLoadBalancerNodePorts == nil {
		spec.AllocateLoadBalancerNodePorts = ptr.To(true)
	}
	if spec.IPFamilyPolicy == nil {
		spec.IPFamilyPolicy = ptr.To(corev1.IPFamilyPolicySingleStack)
	}
	if len(spec.IPFamilies) == 0 {
		spec.IPFamilies = []corev1.IPFamily{familyOf(spec.ClusterIP)}
	}
}

func familyOf(ip string) corev1.IPFamily {
	if strings.Contains(ip, ":") {
		return corev1.IPv6Protocol
	}
	return corev1.IPv4Protocol
}

// isExternal reports whether the service is reached from outside.
func isExternal(s *corev1.ServiceSpec) bool {
	return s.Type == corev1.ServiceTypeLoadBalancer || s.Type == corev1.ServiceTypeNodePort ||
		(s.Type == corev1.ServiceTypeClusterIP && len(s.ExternalIPs) > 0)
}

// normalizeClusterIPs lets old clients set clusterIP alone.
func normalizeClusterIPs(s *corev1.Service) {
	if s.Spec.ClusterIP != "" && len(s.Spec.ClusterIPs) == 0 {
		s.Spec.ClusterIPs = []string{s.Spec.ClusterIP}
	}
	if s.Spec.ClusterIP == "" && len(s.Spec.ClusterIPs) > 0 {
		s.Spec.ClusterIP = s.Spec.ClusterIPs[0]
	}
}

// keepAllocated lets a client that sends its manifest again leave out what was
// allocated: cluster IPs and node ports stay.
func keepAllocated(n, o *corev1.Service) {
	if n.Spec.Type == corev1.ServiceTypeExternalName || o.Spec.Type == corev1.ServiceTypeExternalName {
		return
	}
	if holder, ok := o.Annotations[AnnotationHolder]; ok && n.Spec.Type == corev1.ServiceTypeLoadBalancer {
		if n.Annotations == nil {
			n.Annotations = map[string]string{}
		}
		n.Annotations[AnnotationHolder] = holder
	}
	if n.Spec.ClusterIP == "" && len(n.Spec.ClusterIPs) == 0 {
		n.Spec.ClusterIP = o.Spec.ClusterIP
		n.Spec.ClusterIPs = append([]string(nil), o.Spec.ClusterIPs...)
	}
	if !hasNodePorts(&n.Spec) || !hasNodePorts(&o.Spec) {
		return
	}
	keepNodePorts(n, o, func(p corev1.ServicePort) string { return p.Name })
	keepNodePorts(n, o, func(p corev1.ServicePort) string { return fmt.Sprint(p.Port, p.Protocol) }) // a renamed port
	if needsHealthCheckPort(&n.Spec) && needsHealthCheckPort(&o.Spec) {
		setDefault(&n.Spec.HealthCheckNodePort, o.Spec.HealthCheckNodePort)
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
			setDefault(&n.Spec.Ports[i].NodePort, port)
		}
	}
}

func hasNodePorts(s *corev1.ServiceSpec) bool {
	return s.Type == corev1.ServiceTypeNodePort || s.Type == corev1.ServiceTypeLoadBalancer
}

func needsHealthCheckPort(s *corev1.ServiceSpec) bool {
	return s.Type == corev1.ServiceTypeLoadBalancer && s.ExternalTrafficPolicy == corev1.ServiceExternalTrafficPolicyLocal
}

// dropUnneeded drops what the former type of the service needed, the new one does
// not have, and the client has carried along unchanged.
func dropUnneeded(n, o *corev1.Service) {
	now, was := &n.Spec, &o.Spec
	if now.Type == corev1.ServiceTypeExternalName && was.Type != now.Type && now.ClusterIP == was.ClusterIP {
		now.ClusterIP, now.ClusterIPs = "", nil
		now.IPFamilies, now.IPFamilyPolicy, now.InternalTrafficPolicy = nil, nil, nil
	}
	if was.Type == corev1.ServiceTypeExternalName && now.Type != was.Type {
		dropSame(&now.ExternalName, was.ExternalName)
	}
	if hasNodePorts(was) && !hasNodePorts(now) {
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
		dropSame(&now.ExternalTrafficPolicy, was.ExternalTrafficPolicy)
	}
	if !needsHealthCheckPort(now) {
		dropSame(&now.HealthCheckNodePort, was.HealthCheckNodePort)
	}
	if now.Type == corev1.ServiceTypeLoadBalancer {
		return
	}
	n.Status.LoadBalancer = corev1.LoadBalancerStatus{}
	if was.Type == corev1.ServiceTypeLoadBalancer {
		dropSame(&now.AllocateLoadBalancerNodePorts, was.AllocateLoadBalancerNodePorts)
		dropSame(&now.LoadBalancerClass, was.LoadBalancerClass)
		dropSame(&now.LoadBalancerIP, was.LoadBalancerIP)
		dropSame(&now.LoadBalancerSourceRanges, was.LoadBalancerSourceRanges)
	}
}

// dropSame empties a field that is as it was.
func dropSame[T any](now *T, was T) {
	if reflect.DeepEqual(*now, was) {
		*now = *new(T)
	}
}

func serviceRow(s *corev1.Service, now time.Time) []any {
	clusterIP := s.Spec.ClusterIP
	if len(s.Spec.ClusterIPs) > 0 {
		clusterIP = s.Spec.ClusterIPs[0]
	}
	var ports []string
	for _, p := range s.Spec.Ports {
		if p.NodePort > 0 {
			ports = append(ports, fmt.Sprintf("%d:%d/%s", p.Port, p.NodePort, p.Protocol))
		} else {
			ports = append(ports, fmt.Sprintf("%d/%s", p.Port, p.Protocol))
		}
	}
	return []any{
		s.Name, string(s.Spec.Type), orNone(clusterIP), externalIP(s), orNone(strings.Join(ports, ",")),
		age(s.CreationTimestamp, now), orNone(labels.FormatLabels(s.Spec.Selector)),
	}
}

func externalIP(s *corev1.Service) string {
	switch s.Spec.Type {
	case corev1.ServiceTypeExternalName:
		return s.Spec.ExternalName
	case corev1.ServiceTypeLoadBalancer:
		var ips []string
		for _, in := range s.Status.LoadBalancer.Ingress {
			if in.IP != "" {
				ips = append(ips, in.IP)
			} else if in.Hostname != "" {
				ips = append(ips, in.Hostname)
			}
		}
		ips = append(ips, s.Spec.ExternalIPs...)
		if len(ips) == 0 {
			return "<pending>"
		}
		return strings.Join(ips, ",")
	}
	return orNone(strings.Join(s.Spec.ExternalIPs, ","))
}
