package resource

import (
	"fmt"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"

	"github.com/shepherd-project/shepherd/api/resource/internal/defaults"
	"github.com/shepherd-project/shepherd/api/resource/internal/servicespec"
	"github.com/shepherd-project/shepherd/api/resource/internal/table"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/lbstatus"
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
	strategy[*corev1.Service]{
		name:     apivalidation.NameIsDNSLabel,
		defaults: servicespec.Default,
		create: func(s *corev1.Service) {
			s.Status = corev1.ServiceStatus{}
			servicespec.NormalizeClusterIPs(s)
		},
		update: func(n, o *corev1.Service) {
			servicespec.KeepAllocated(n, o)
			servicespec.NormalizeClusterIPs(n)
			servicespec.DropTypeDependentFields(n, o)
			lbstatus.MarkChangedRequest(n, o)
		},
		setStatus: func(dst, src *corev1.Service) { dst.Status = src.Status },
		statusUpdate: func(n, _ *corev1.Service) {
			for i := range n.Status.LoadBalancer.Ingress {
				if in := &n.Status.LoadBalancer.Ingress[i]; in.IP != "" {
					defaults.Pointer(&in.IPMode, corev1.LoadBalancerIPModeVIP)
				}
			}
		},
		validate:             servicespec.Validate,
		validateUpdate:       servicespec.ValidateUpdate,
		validateStatusUpdate: servicespec.ValidateStatusUpdate,
		fields: func(s *corev1.Service) fields.Set {
			return fields.Set{"spec.clusterIP": s.Spec.ClusterIP, "spec.type": string(s.Spec.Type)}
		},
		columns: []metav1.TableColumnDefinition{
			table.NameColumn,
			table.Column("Type", "string", corev1.ServiceSpec{}.SwaggerDoc()["type"]),
			table.Column("Cluster-IP", "string", corev1.ServiceSpec{}.SwaggerDoc()["clusterIP"]),
			table.Column("External-IP", "string", corev1.ServiceSpec{}.SwaggerDoc()["externalIPs"]),
			table.Column("Port(s)", "string", corev1.ServiceSpec{}.SwaggerDoc()["ports"]),
			table.AgeColumn,
			table.WideColumn("Selector", "string", corev1.ServiceSpec{}.SwaggerDoc()["selector"]),
		},
		row: serviceRow,
	},
)

// AnnotationHolder is [wire.AnnotationVIPOwner].
const AnnotationHolder = wire.AnnotationVIPOwner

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
		s.Name, string(s.Spec.Type), table.OrNone(clusterIP), externalIP(s), table.OrNone(strings.Join(ports, ",")),
		table.Age(s.CreationTimestamp, now), table.OrNone(labels.FormatLabels(s.Spec.Selector)),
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
	return table.OrNone(strings.Join(s.Spec.ExternalIPs, ","))
}
