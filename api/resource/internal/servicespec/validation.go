package servicespec

import (
	"fmt"
	"net/netip"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1validation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/sets"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

var specPath = field.NewPath("spec")

const maxAffinitySeconds = 86400

// Validate checks a defaulted Service.
func Validate(s *corev1.Service) field.ErrorList {
	spec := &s.Spec
	errs := validate.OneOf(spec.Type, []corev1.ServiceType{
		corev1.ServiceTypeClusterIP, corev1.ServiceTypeExternalName, corev1.ServiceTypeLoadBalancer, corev1.ServiceTypeNodePort,
	}, specPath.Child("type"))
	errs = append(errs, validateServiceAddresses(spec)...)
	errs = append(errs, validateFamilies(spec)...)
	if len(spec.Ports) == 0 && !IsHeadless(spec) && spec.Type != corev1.ServiceTypeExternalName {
		errs = append(errs, field.Required(specPath.Child("ports"), ""))
	}
	errs = append(errs, validateServicePorts(spec)...)
	errs = append(errs, metav1validation.ValidateLabels(spec.Selector, specPath.Child("selector"))...)
	errs = append(errs, validateSessionAffinity(spec)...)
	for i, ip := range spec.ExternalIPs {
		errs = append(errs, validate.EndpointIP(ip, specPath.Child("externalIPs").Index(i))...)
	}
	errs = append(errs, validateLoadBalancerFields(spec)...)
	return append(errs, validateTrafficPolicies(spec)...)
}

func validateServiceAddresses(s *corev1.ServiceSpec) field.ErrorList {
	var errs field.ErrorList
	ip, ips := specPath.Child("clusterIP"), specPath.Child("clusterIPs")
	if s.Type == corev1.ServiceTypeExternalName {
		if s.ClusterIP != "" || len(s.ClusterIPs) > 0 {
			errs = append(errs, field.Forbidden(ips, "may not be set when `type` is 'ExternalName'"))
		}
		name := strings.TrimSuffix(s.ExternalName, ".")
		if name == "" {
			return append(errs, field.Required(specPath.Child("externalName"), ""))
		}
		return append(errs, validate.Invalid(name, validation.IsDNS1123Subdomain(name), specPath.Child("externalName"))...)
	}
	if s.ClusterIP == "" && len(s.ClusterIPs) == 0 {
		return nil
	}
	if len(s.ClusterIPs) == 0 || s.ClusterIPs[0] != s.ClusterIP {
		return field.ErrorList{field.Invalid(ips, s.ClusterIPs, "first value must match `clusterIP`")}
	}
	if IsHeadless(s) {
		if len(s.ClusterIPs) > 1 {
			errs = append(errs, field.Invalid(ips, s.ClusterIPs, "'None' must be the first and only value"))
		}
		if s.Type != corev1.ServiceTypeClusterIP {
			errs = append(errs, field.Invalid(ip, s.ClusterIP, fmt.Sprintf("may not be set to 'None' for %s services", s.Type)))
		}
		return errs
	}
	for i, text := range s.ClusterIPs {
		errs = append(errs, validation.IsValidIPForLegacyField(ips.Index(i), text, false, nil)...)
	}
	if n := len(s.ClusterIPs); len(errs) == 0 && (n > 2 || n == 2 && IPFamilyOf(s.ClusterIPs[0]) == IPFamilyOf(s.ClusterIPs[1])) {
		errs = append(errs, field.Invalid(ips, s.ClusterIPs, "may specify no more than one IP for each IP family"))
	}
	return errs
}

func validateServicePorts(s *corev1.ServiceSpec) field.ErrorList {
	var errs field.ErrorList
	type portKey struct {
		protocol corev1.Protocol
		port     int32
	}
	names, ports, nodePorts := sets.New[string](), sets.New[portKey](), sets.New[portKey]()
	for i, p := range s.Ports {
		at := specPath.Child("ports").Index(i)
		switch {
		case p.Name == "" && len(s.Ports) > 1:
			errs = append(errs, field.Required(at.Child("name"), ""))
		case p.Name != "" && names.Has(p.Name):
			errs = append(errs, field.Duplicate(at.Child("name"), p.Name))
		case p.Name != "":
			errs = append(errs, validate.Invalid(p.Name, validation.IsDNS1123Label(p.Name), at.Child("name"))...)
		}
		names.Insert(p.Name)
		errs = append(errs, validate.PortNumber(int64(p.Port), at.Child("port"))...)
		errs = append(errs, validate.Protocol(p.Protocol, at.Child("protocol"))...)
		errs = append(errs, validateTargetPort(s, p, at.Child("targetPort"))...)
		key := portKey{p.Protocol, p.Port}
		if ports.Has(key) {
			errs = append(errs, field.Duplicate(at, map[string]any{"port": p.Port, "protocol": p.Protocol}))
		}
		ports.Insert(key)
		if p.AppProtocol != nil {
			errs = append(errs, validate.Invalid(*p.AppProtocol, validation.IsQualifiedName(*p.AppProtocol), at.Child("appProtocol"))...)
		}
		if p.NodePort == 0 {
			continue
		}
		key = portKey{p.Protocol, p.NodePort}
		switch node := at.Child("nodePort"); {
		case !HasNodePorts(s):
			errs = append(errs, field.Forbidden(node, fmt.Sprintf("may not be used when `type` is '%s'", s.Type)))
		case nodePorts.Has(key):
			errs = append(errs, field.Duplicate(node, p.NodePort))
		}
		nodePorts.Insert(key)
	}
	return errs
}

func validateTargetPort(s *corev1.ServiceSpec, p corev1.ServicePort, path *field.Path) field.ErrorList {
	if IsHeadless(s) && p.TargetPort.Type == intstr.Int && p.TargetPort.IntVal != p.Port {
		return nil // it is unused; an invalid one gets a warning
	}
	return validate.PortNumberOrName(p.TargetPort, path)
}

func validateSessionAffinity(s *corev1.ServiceSpec) field.ErrorList {
	errs := validate.OneOf(s.SessionAffinity, []corev1.ServiceAffinity{corev1.ServiceAffinityClientIP, corev1.ServiceAffinityNone}, specPath.Child("sessionAffinity"))
	config := specPath.Child("sessionAffinityConfig")
	if s.SessionAffinity != corev1.ServiceAffinityClientIP {
		return errs
	}
	if s.SessionAffinityConfig == nil || s.SessionAffinityConfig.ClientIP == nil || s.SessionAffinityConfig.ClientIP.TimeoutSeconds == nil {
		return append(errs, field.Required(config, "when session affinity type is ClientIP"))
	}
	if seconds := *s.SessionAffinityConfig.ClientIP.TimeoutSeconds; seconds <= 0 || seconds > maxAffinitySeconds {
		errs = append(errs, field.Invalid(config.Child("clientIP", "timeoutSeconds"), seconds, fmt.Sprintf("must be greater than 0 and less than %d", maxAffinitySeconds)))
	}
	return errs
}

func validateTrafficPolicies(s *corev1.ServiceSpec) field.ErrorList {
	var errs field.ErrorList
	external := specPath.Child("externalTrafficPolicy")
	switch {
	case isExternal(s) && s.ExternalTrafficPolicy == "":
		errs = append(errs, field.Required(external, "externalTrafficPolicy is required for externally-accessible services"))
	case isExternal(s):
		errs = append(errs, validate.OneOf(s.ExternalTrafficPolicy, []corev1.ServiceExternalTrafficPolicy{
			corev1.ServiceExternalTrafficPolicyCluster, corev1.ServiceExternalTrafficPolicyLocal,
		}, external)...)
	case s.ExternalTrafficPolicy != "":
		errs = append(errs, field.Invalid(external, s.ExternalTrafficPolicy, "may only be set for externally-accessible services"))
	}
	if s.InternalTrafficPolicy == nil && s.Type != corev1.ServiceTypeExternalName {
		errs = append(errs, field.Required(specPath.Child("internalTrafficPolicy"), ""))
	}
	if s.InternalTrafficPolicy != nil {
		errs = append(errs, validate.OneOf(*s.InternalTrafficPolicy, []corev1.ServiceInternalTrafficPolicy{
			corev1.ServiceInternalTrafficPolicyCluster, corev1.ServiceInternalTrafficPolicyLocal,
		}, specPath.Child("internalTrafficPolicy"))...)
	}
	if s.HealthCheckNodePort != 0 && !NeedsHealthCheckPort(s) {
		errs = append(errs, field.Invalid(specPath.Child("healthCheckNodePort"), s.HealthCheckNodePort, "may only be set when `type` is 'LoadBalancer' and `externalTrafficPolicy` is 'Local'"))
	}
	return errs
}

// validateLoadBalancerFields checks the fields that only type LoadBalancer may have.
func validateLoadBalancerFields(s *corev1.ServiceSpec) field.ErrorList {
	var errs field.ErrorList
	for i, cidr := range s.LoadBalancerSourceRanges {
		errs = append(errs, validation.IsValidCIDRForLegacyField(specPath.Child("loadBalancerSourceRanges").Index(i), strings.TrimSpace(cidr), false, nil)...)
	}
	if class := s.LoadBalancerClass; class != nil {
		errs = append(errs, validate.Invalid(*class, validation.IsQualifiedName(*class), specPath.Child("loadBalancerClass"))...)
	}
	if s.Type == corev1.ServiceTypeLoadBalancer {
		return errs
	}
	forbid := func(name string, set bool) {
		if set {
			errs = append(errs, field.Forbidden(specPath.Child(name), "may only be used when `type` is 'LoadBalancer'"))
		}
	}
	forbid("allocateLoadBalancerNodePorts", s.AllocateLoadBalancerNodePorts != nil)
	forbid("loadBalancerClass", s.LoadBalancerClass != nil)
	forbid("loadBalancerSourceRanges", len(s.LoadBalancerSourceRanges) > 0)
	return errs
}

// ValidateUpdate makes the cluster IPs, the health check port and the load balancer class immutable
// while the Service has them.
func ValidateUpdate(n, o *corev1.Service) field.ErrorList {
	var errs field.ErrorList
	now, was := &n.Spec, &o.Spec
	if now.Type != corev1.ServiceTypeExternalName && was.Type != corev1.ServiceTypeExternalName && was.ClusterIP != "" && now.ClusterIP != was.ClusterIP {
		errs = append(errs, field.Invalid(specPath.Child("clusterIPs").Index(0), now.ClusterIPs, apivalidation.FieldImmutableErrorMsg))
	}
	if len(now.ClusterIPs) > 1 && len(was.ClusterIPs) > 1 && now.ClusterIPs[1] != was.ClusterIPs[1] {
		errs = append(errs, field.Invalid(specPath.Child("clusterIPs").Index(1), now.ClusterIPs, "may not change once set"))
	}
	if NeedsHealthCheckPort(now) && NeedsHealthCheckPort(was) && was.HealthCheckNodePort != 0 {
		errs = append(errs, apivalidation.ValidateImmutableField(now.HealthCheckNodePort, was.HealthCheckNodePort, specPath.Child("healthCheckNodePort"))...)
	}
	if both := now.Type == corev1.ServiceTypeLoadBalancer && was.Type == now.Type; both && !ptr.Equal(now.LoadBalancerClass, was.LoadBalancerClass) {
		errs = append(errs, field.Invalid(specPath.Child("loadBalancerClass"), now.LoadBalancerClass, "may not change once set"))
	}
	return errs
}

// ValidateStatusUpdate checks a write to a Service's status. Like Kubernetes it does not check
// conditions, because some writers omit their times.
func ValidateStatusUpdate(n, _ *corev1.Service) field.ErrorList {
	in := n.Status.LoadBalancer.Ingress
	errs := ValidateLoadBalancerIngress(in)
	if len(in) > 0 && n.Spec.Type != corev1.ServiceTypeLoadBalancer {
		errs = append(errs, field.Forbidden(field.NewPath("status", "loadBalancer", "ingress"), "may only be used when `spec.type` is \"LoadBalancer\""))
	}
	return errs
}

// ValidateLoadBalancerIngress checks status.loadBalancer.ingress of a Service or an Ingress.
func ValidateLoadBalancerIngress(in []corev1.LoadBalancerIngress) field.ErrorList {
	var errs field.ErrorList
	for i, p := range in {
		at := field.NewPath("status", "loadBalancer", "ingress").Index(i)
		if p.IPMode != nil {
			errs = append(errs, validate.OneOf(*p.IPMode, []corev1.LoadBalancerIPMode{corev1.LoadBalancerIPModeProxy, corev1.LoadBalancerIPModeVIP}, at.Child("ipMode"))...)
			if p.IP == "" {
				errs = append(errs, field.Forbidden(at.Child("ipMode"), "may not be specified when `ip` is not set"))
			}
		}
		if p.IP != "" {
			errs = append(errs, validation.IsValidIPForLegacyField(at.Child("ip"), p.IP, false, nil)...)
		}
		if p.Hostname == "" {
			continue
		}
		errs = append(errs, validate.Invalid(p.Hostname, validation.IsDNS1123Subdomain(p.Hostname), at.Child("hostname"))...)
		if _, err := netip.ParseAddr(p.Hostname); err == nil {
			errs = append(errs, field.Invalid(at.Child("hostname"), p.Hostname, "must be a DNS name, not an IP address"))
		}
	}
	return errs
}
