package resource

import (
	"net/netip"
	"time"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	metav1validation "k8s.io/apimachinery/pkg/apis/meta/v1/validation"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/table"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
)

var networkPolicyKind = define(
	Kind{
		GVK: networkingv1.SchemeGroupVersion.WithKind("NetworkPolicy"), Resource: "networkpolicies", Singular: "networkpolicy",
		ShortNames: []string{"netpol"}, Namespaced: true, UnconditionalUpdate: true,
	},
	func() *networkingv1.NetworkPolicy { return &networkingv1.NetworkPolicy{} },
	func() runtime.Object { return &networkingv1.NetworkPolicyList{} },
	strategy[*networkingv1.NetworkPolicy]{
		name:     apivalidation.NameIsDNSSubdomain,
		defaults: defaultNetworkPolicy,
		spec:     func(p *networkingv1.NetworkPolicy) any { return p.Spec },
		validate: validateNetworkPolicy,
		columns: []metav1.TableColumnDefinition{
			table.NameColumn,
			table.Column("Pod-Selector", "string", networkingv1.NetworkPolicySpec{}.SwaggerDoc()["podSelector"]),
			table.AgeColumn,
		},
		row: func(p *networkingv1.NetworkPolicy, now time.Time) []any {
			return []any{p.Name, metav1.FormatLabelSelector(&p.Spec.PodSelector), table.Age(p.CreationTimestamp, now)}
		},
	},
)

func defaultNetworkPolicy(p *networkingv1.NetworkPolicy) {
	spec := &p.Spec
	for i := range spec.Ingress {
		defaultPolicyPorts(spec.Ingress[i].Ports)
	}
	for i := range spec.Egress {
		defaultPolicyPorts(spec.Egress[i].Ports)
	}
	if len(spec.PolicyTypes) == 0 {
		spec.PolicyTypes = []networkingv1.PolicyType{networkingv1.PolicyTypeIngress}
		if len(spec.Egress) > 0 {
			spec.PolicyTypes = append(spec.PolicyTypes, networkingv1.PolicyTypeEgress)
		}
	}
}

func defaultPolicyPorts(ports []networkingv1.NetworkPolicyPort) {
	for i := range ports {
		if ports[i].Protocol == nil {
			ports[i].Protocol = ptr.To(corev1.ProtocolTCP)
		}
	}
}

func validateNetworkPolicy(p *networkingv1.NetworkPolicy) field.ErrorList {
	spec := &p.Spec
	errs := validatePeerSelector(&spec.PodSelector, specPath.Child("podSelector"))
	for i, rule := range spec.Ingress {
		at := specPath.Child("ingress").Index(i)
		errs = append(errs, validatePolicyRule(rule.Ports, rule.From, at.Child("ports"), at.Child("from"))...)
	}
	for i, rule := range spec.Egress {
		at := specPath.Child("egress").Index(i)
		errs = append(errs, validatePolicyRule(rule.Ports, rule.To, at.Child("ports"), at.Child("to"))...)
	}
	if n := countSelectors(spec); n > maxPolicySelectors {
		errs = append(errs, field.TooMany(specPath, n, maxPolicySelectors))
	}
	types := specPath.Child("policyTypes")
	if len(spec.PolicyTypes) > 2 {
		return append(errs, field.Invalid(types, spec.PolicyTypes, "may not specify more than two policyTypes"))
	}
	for i, t := range spec.PolicyTypes {
		errs = append(errs, validate.OneOf(t, []networkingv1.PolicyType{networkingv1.PolicyTypeEgress, networkingv1.PolicyTypeIngress}, types.Index(i))...)
	}
	return errs
}

// maxPolicySelectors limits the peers of a policy that select pods, because each is matched against
// all pods whenever a pod changes.
const maxPolicySelectors = 100

func countSelectors(spec *networkingv1.NetworkPolicySpec) int {
	n := 0
	count := func(peers []networkingv1.NetworkPolicyPeer) {
		for i := range peers {
			if peers[i].IPBlock == nil {
				n++
			}
		}
	}
	for i := range spec.Ingress {
		count(spec.Ingress[i].From)
	}
	for i := range spec.Egress {
		count(spec.Egress[i].To)
	}
	return n
}

func validatePeerSelector(s *metav1.LabelSelector, path *field.Path) field.ErrorList {
	return metav1validation.ValidateLabelSelector(s, metav1validation.LabelSelectorValidationOptions{}, path)
}

func validatePolicyRule(ports []networkingv1.NetworkPolicyPort, peers []networkingv1.NetworkPolicyPeer, portsPath, peersPath *field.Path) field.ErrorList {
	var errs field.ErrorList
	for i := range ports {
		errs = append(errs, validatePolicyPort(&ports[i], portsPath.Index(i))...)
	}
	for i := range peers {
		errs = append(errs, validatePolicyPeer(&peers[i], peersPath.Index(i))...)
	}
	return errs
}

func validatePolicyPort(p *networkingv1.NetworkPolicyPort, path *field.Path) field.ErrorList {
	errs := validate.Protocol(ptr.Deref(p.Protocol, corev1.ProtocolTCP), path.Child("protocol"))
	if p.Port != nil {
		errs = append(errs, validate.PortNumberOrName(*p.Port, path.Child("port"))...)
	}
	if p.EndPort == nil {
		return errs
	}
	end := path.Child("endPort")
	switch {
	case p.Port == nil:
		return append(errs, field.Invalid(end, *p.EndPort, "may not be specified when `port` is not specified"))
	case p.Port.Type == intstr.String:
		return append(errs, field.Invalid(end, *p.EndPort, "may not be specified when `port` is non-numeric"))
	case *p.EndPort < p.Port.IntVal:
		return append(errs, field.Invalid(end, *p.EndPort, "must be greater than or equal to `port`"))
	}
	return append(errs, validate.PortNumber(int64(*p.EndPort), end)...)
}

func validatePolicyPeer(p *networkingv1.NetworkPolicyPeer, path *field.Path) field.ErrorList {
	var errs field.ErrorList
	if p.PodSelector != nil {
		errs = append(errs, validatePeerSelector(p.PodSelector, path.Child("podSelector"))...)
	}
	if p.NamespaceSelector != nil {
		errs = append(errs, validatePeerSelector(p.NamespaceSelector, path.Child("namespaceSelector"))...)
	}
	switch selects := p.PodSelector != nil || p.NamespaceSelector != nil; {
	case !selects && p.IPBlock == nil:
		return append(errs, field.Required(path, "must specify a peer"))
	case selects && p.IPBlock != nil:
		return append(errs, field.Forbidden(path, "may not specify both ipBlock and another peer"))
	case p.IPBlock != nil:
		return append(errs, validateIPBlock(p.IPBlock, path.Child("ipBlock"))...)
	}
	return errs
}

func validateIPBlock(b *networkingv1.IPBlock, path *field.Path) field.ErrorList {
	cidr := path.Child("cidr")
	if b.CIDR == "" {
		return field.ErrorList{field.Required(cidr, "")}
	}
	errs := validation.IsValidCIDRForLegacyField(cidr, b.CIDR, false, nil)
	block, err := netip.ParsePrefix(b.CIDR)
	for i, text := range b.Except {
		at := path.Child("except").Index(i)
		if bad := validation.IsValidCIDRForLegacyField(at, text, false, nil); len(bad) > 0 {
			errs = append(errs, bad...)
			continue
		}
		except, exceptErr := netip.ParsePrefix(text)
		if err == nil && exceptErr == nil && (!block.Contains(except.Addr()) || except.Bits() <= block.Bits()) {
			errs = append(errs, field.Invalid(at, text, "must be a strict subset of `cidr`"))
		}
	}
	return errs
}
