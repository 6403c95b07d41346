package resource

import (
	"cmp"
	"net/netip"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	networkingv1beta1 "k8s.io/api/networking/v1beta1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/servicespec"
	"github.com/shepherd-project/shepherd/api/resource/internal/table"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

var ingressDoc = networkingv1.IngressSpec{}.SwaggerDoc()

var ingressKind = define(
	Kind{
		GVK: networkingv1.SchemeGroupVersion.WithKind("Ingress"), Resource: "ingresses", Singular: "ingress",
		ShortNames: []string{"ing"}, Namespaced: true, UnconditionalUpdate: true,
	},
	func() *networkingv1.Ingress { return &networkingv1.Ingress{} },
	func() runtime.Object { return &networkingv1.IngressList{} },
	strategy[*networkingv1.Ingress]{
		name:                 apivalidation.NameIsDNSSubdomain,
		create:               func(i *networkingv1.Ingress) { i.Status = networkingv1.IngressStatus{} },
		setStatus:            func(dst, src *networkingv1.Ingress) { dst.Status = src.Status },
		spec:                 func(i *networkingv1.Ingress) any { return i.Spec },
		validate:             validateIngress,
		validateStatusUpdate: validateIngressStatus,
		columns: []metav1.TableColumnDefinition{
			table.NameColumn,
			table.Column("Class", "string", ingressDoc["ingressClassName"]),
			table.Column("Hosts", "string", "Hosts that incoming requests are matched against before the ingress rule"),
			table.Column("Address", "string", "Address is a list containing ingress points for the load-balancer"),
			table.Column("Ports", "string", "Ports of TLS configurations that open"),
			table.AgeColumn,
		},
		row: ingressRow,
	},
)

func ingressRow(i *networkingv1.Ingress, now time.Time) []any {
	var hosts, addresses []string
	for _, rule := range i.Spec.Rules {
		if rule.Host != "" && !slices.Contains(hosts, rule.Host) {
			hosts = append(hosts, rule.Host)
		}
	}
	if len(hosts) == 0 {
		hosts = []string{"*"}
	}
	for _, in := range i.Status.LoadBalancer.Ingress {
		addresses = append(addresses, cmp.Or(in.IP, in.Hostname))
	}
	ports := "80"
	if len(i.Spec.TLS) > 0 {
		ports = "80, 443"
	}
	class := ptr.Deref(i.Spec.IngressClassName, i.Annotations[networkingv1beta1.AnnotationIngressClass])
	return []any{i.Name, table.OrNone(class), table.List(hosts, maxListedEndpoints), strings.Join(addresses, ","), ports, table.Age(i.CreationTimestamp, now)}
}

func validateIngress(i *networkingv1.Ingress) field.ErrorList {
	var errs field.ErrorList
	spec := &i.Spec
	if class := spec.IngressClassName; class != nil {
		errs = append(errs, validate.Invalid(*class, apivalidation.NameIsDNSSubdomain(*class, false), specPath.Child("ingressClassName"))...)
		if old := i.Annotations[networkingv1beta1.AnnotationIngressClass]; old != "" && old != *class {
			errs = append(errs, field.Invalid(metadataPath.Child("annotations").Key(networkingv1beta1.AnnotationIngressClass), old, "must match `ingressClassName` when both are specified"))
		}
	}
	if len(spec.Rules) == 0 && spec.DefaultBackend == nil {
		errs = append(errs, field.Invalid(specPath, spec.Rules, "either `defaultBackend` or `rules` must be specified"))
	}
	if spec.DefaultBackend != nil {
		errs = append(errs, validateIngressBackend(spec.DefaultBackend, specPath.Child("defaultBackend"))...)
	}
	for i, tls := range spec.TLS {
		at := specPath.Child("tls").Index(i)
		for j, host := range tls.Hosts {
			errs = append(errs, validateIngressHost(host, at.Child("hosts").Index(j))...)
		}
		if tls.SecretName != "" {
			errs = append(errs, validate.Invalid(tls.SecretName, apivalidation.NameIsDNSSubdomain(tls.SecretName, false), at.Child("secretName"))...)
		}
	}
	for i, rule := range spec.Rules {
		at := specPath.Child("rules").Index(i)
		if rule.Host != "" {
			errs = append(errs, validateIngressHost(rule.Host, at.Child("host"))...)
		}
		if rule.HTTP == nil {
			continue
		}
		paths := at.Child("http", "paths")
		if len(rule.HTTP.Paths) == 0 {
			errs = append(errs, field.Required(paths, ""))
		}
		for j := range rule.HTTP.Paths {
			errs = append(errs, validateIngressPath(&rule.HTTP.Paths[j], paths.Index(j))...)
		}
	}
	return errs
}

func validateIngressHost(host string, path *field.Path) field.ErrorList {
	if _, err := netip.ParseAddr(host); err == nil {
		return field.ErrorList{field.Invalid(path, host, "must be a DNS name, not an IP address")}
	}
	if strings.Contains(host, "*") {
		return validate.Invalid(host, validation.IsWildcardDNS1123Subdomain(host), path)
	}
	return validate.Invalid(host, validation.IsDNS1123Subdomain(host), path)
}

func validateIngressPath(p *networkingv1.HTTPIngressPath, at *field.Path) field.ErrorList {
	errs := validateIngressBackend(&p.Backend, at.Child("backend"))
	if p.PathType == nil {
		return append(errs, field.Required(at.Child("pathType"), "pathType must be specified"))
	}
	types := []networkingv1.PathType{networkingv1.PathTypeExact, networkingv1.PathTypeImplementationSpecific, networkingv1.PathTypePrefix}
	errs = append(errs, validate.OneOf(*p.PathType, types, at.Child("pathType"))...)
	path := at.Child("path")
	free := *p.PathType == networkingv1.PathTypeImplementationSpecific
	if !strings.HasPrefix(p.Path, "/") && (p.Path != "" || !free) {
		errs = append(errs, field.Invalid(path, p.Path, "must be an absolute path"))
	}
	if free {
		return errs
	}
	for _, part := range []string{"//", "/./", "/../", "%2f", "%2F"} {
		if strings.Contains(p.Path, part) {
			errs = append(errs, field.Invalid(path, p.Path, "must not contain '"+part+"'"))
		}
	}
	for _, end := range []string{"/..", "/."} {
		if strings.HasSuffix(p.Path, end) {
			errs = append(errs, field.Invalid(path, p.Path, "cannot end with '"+end+"'"))
		}
	}
	return errs
}

func validateIngressBackend(b *networkingv1.IngressBackend, path *field.Path) field.ErrorList {
	switch {
	case b.Service != nil && b.Resource != nil:
		return field.ErrorList{field.Invalid(path, "", "cannot set both resource and service backends")}
	case b.Resource != nil:
		errs := validate.PathSegment(b.Resource.Kind, path.Child("resource", "kind"))
		return append(errs, validate.PathSegment(b.Resource.Name, path.Child("resource", "name"))...)
	case b.Service == nil:
		return field.ErrorList{field.Required(path, "a service or a resource backend is required")}
	}
	var errs field.ErrorList
	name, port := path.Child("service", "name"), path.Child("service", "port")
	if b.Service.Name == "" {
		errs = append(errs, field.Required(name, ""))
	} else {
		errs = append(errs, validate.Invalid(b.Service.Name, apivalidation.NameIsDNSLabel(b.Service.Name, false), name)...)
	}
	switch p := b.Service.Port; {
	case p.Name != "" && p.Number != 0:
		errs = append(errs, field.Invalid(port, "", "cannot set both port name & port number"))
	case p.Name != "":
		errs = append(errs, validate.Invalid(p.Name, validation.IsValidPortName(p.Name), port.Child("name"))...)
	case p.Number != 0:
		errs = append(errs, validate.PortNumber(int64(p.Number), port.Child("number"))...)
	default:
		errs = append(errs, field.Required(port, "port name or number is required"))
	}
	return errs
}

func validateIngressStatus(n, _ *networkingv1.Ingress) field.ErrorList {
	var in []corev1.LoadBalancerIngress
	for _, i := range n.Status.LoadBalancer.Ingress {
		in = append(in, corev1.LoadBalancerIngress{IP: i.IP, Hostname: i.Hostname})
	}
	return servicespec.ValidateLoadBalancerIngress(in)
}
