package warning

import (
	"fmt"
	"strings"

	corev1 "k8s.io/api/core/v1"
	discoveryv1 "k8s.io/api/discovery/v1"
	networkingv1 "k8s.io/api/networking/v1"
	networkingv1beta1 "k8s.io/api/networking/v1beta1"
	metav1validation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/servicespec"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

func (w *warnings) service(s *corev1.ServiceSpec) {
	unused := func(set bool, text string) {
		if set {
			*w = append(*w, text)
		}
	}
	unused(s.ExternalName != "" && s.Type != corev1.ServiceTypeExternalName, `spec.externalName is ignored when spec.type is not "ExternalName"`)
	w.lenient(validate.OptionalOneOf(s.TrafficDistribution, specPath.Child("trafficDistribution"), "PreferClose", "PreferSameZone", "PreferSameNode")...)
	for i, cidr := range s.LoadBalancerSourceRanges {
		*w = append(*w, validation.GetWarningsForCIDR(specPath.Child("loadBalancerSourceRanges").Index(i), strings.TrimSpace(cidr))...)
	}
	if !servicespec.IsHeadless(s) {
		return
	}
	unused(s.SessionAffinity == corev1.ServiceAffinityClientIP, "spec.SessionAffinity is ignored for headless services")
	unused(s.LoadBalancerIP != "", "spec.loadBalancerIP is ignored for headless services")
	for i, p := range s.Ports {
		w.lenient(validate.PortNumberOrName(p.TargetPort, specPath.Child("ports").Index(i).Child("targetPort"))...)
	}
}

func (w *warnings) endpointSlice(s *discoveryv1.EndpointSlice) {
	for i, p := range s.Ports {
		if p.AppProtocol != nil {
			w.lenient(metav1validation.ValidateLabelName(*p.AppProtocol, field.NewPath("ports").Index(i).Child("appProtocol"))...)
		}
	}
	for i, e := range s.Endpoints {
		if e.Hints == nil {
			continue
		}
		at := field.NewPath("endpoints").Index(i).Child("hints")
		w.lenient(validate.Unique(e.Hints.ForZones, validate.Identity, at.Child("forZones"))...)
		w.lenient(validate.Unique(e.Hints.ForNodes, validate.Identity, at.Child("forNodes"))...)
		for j, zone := range e.Hints.ForZones {
			w.lenient(validate.Invalid(zone.Name, validation.IsValidLabelValue(zone.Name), at.Child("forZones").Index(j).Child("name"))...)
		}
		for j, node := range e.Hints.ForNodes {
			w.lenient(validate.Subdomain(node.Name, at.Child("forNodes").Index(j).Child("name"))...)
		}
	}
}

func (w *warnings) ingress(in *networkingv1.Ingress) {
	if _, ok := in.Annotations[networkingv1beta1.AnnotationIngressClass]; ok && in.Spec.IngressClassName == nil {
		*w = append(*w, fmt.Sprintf("annotation %q is deprecated, please use 'spec.ingressClassName' instead", networkingv1beta1.AnnotationIngressClass))
	}
	backend := func(b *networkingv1.IngressBackend, at *field.Path) {
		if b != nil && b.Resource != nil && b.Resource.APIGroup != nil {
			w.lenient(validate.Subdomain(*b.Resource.APIGroup, at.Child("resource", "apiGroup"))...)
		}
	}
	backend(in.Spec.DefaultBackend, specPath.Child("defaultBackend"))
	for i, rule := range in.Spec.Rules {
		for j, p := range ptr.Deref(rule.HTTP, networkingv1.HTTPIngressRuleValue{}).Paths {
			backend(&p.Backend, specPath.Child("rules").Index(i).Child("http", "paths").Index(j).Child("backend"))
		}
	}
}

func (w *warnings) networkPolicy(s *networkingv1.NetworkPolicySpec) {
	peers := func(peers []networkingv1.NetworkPolicyPeer, path *field.Path) {
		for i, p := range peers {
			if p.IPBlock == nil {
				continue
			}
			at := path.Index(i).Child("ipBlock")
			*w = append(*w, validation.GetWarningsForCIDR(at.Child("cidr"), p.IPBlock.CIDR)...)
			for j, cidr := range p.IPBlock.Except {
				*w = append(*w, validation.GetWarningsForCIDR(at.Child("except").Index(j), cidr)...)
			}
		}
	}
	for i, rule := range s.Ingress {
		peers(rule.From, specPath.Child("ingress").Index(i).Child("from"))
	}
	for i, rule := range s.Egress {
		peers(rule.To, specPath.Child("egress").Index(i).Child("to"))
	}
}
