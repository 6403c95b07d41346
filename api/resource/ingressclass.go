package resource

import (
	"fmt"
	"time"

	networkingv1 "k8s.io/api/networking/v1"
	networkingv1beta1 "k8s.io/api/networking/v1beta1"
	apivalidation "k8s.io/apimachinery/pkg/api/validation"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/util/validation"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/table"
	"github.com/shepherd-project/shepherd/api/resource/internal/validate"
	"github.com/shepherd-project/shepherd/fsm"
)

var ingressClassKind = define(
	Kind{
		GVK: networkingv1.SchemeGroupVersion.WithKind("IngressClass"), Resource: "ingressclasses", Singular: "ingressclass",
		UnconditionalUpdate: true,
	},
	func() *networkingv1.IngressClass { return &networkingv1.IngressClass{} },
	func() runtime.Object { return &networkingv1.IngressClassList{} },
	strategy[*networkingv1.IngressClass]{
		name: apivalidation.NameIsDNSSubdomain,
		defaults: func(c *networkingv1.IngressClass) {
			if p := c.Spec.Parameters; p != nil && p.Scope == nil {
				p.Scope = ptr.To(networkingv1.IngressClassParametersReferenceScopeCluster)
			}
		},
		spec:     func(c *networkingv1.IngressClass) any { return c.Spec },
		validate: validateIngressClass,
		validateUpdate: func(n, o *networkingv1.IngressClass) field.ErrorList {
			return apivalidation.ValidateImmutableField(n.Spec.Controller, o.Spec.Controller, specPath.Child("controller"))
		},
		columns: []metav1.TableColumnDefinition{
			table.NameColumn,
			table.Column("Controller", "string", networkingv1.IngressClassSpec{}.SwaggerDoc()["controller"]),
			table.Column("Parameters", "string", networkingv1.IngressClassSpec{}.SwaggerDoc()["parameters"]),
			table.AgeColumn,
		},
		row: func(c *networkingv1.IngressClass, now time.Time) []any {
			parameters := table.None
			if p := c.Spec.Parameters; p != nil {
				parameters = p.Kind
				if group := ptr.Deref(p.APIGroup, ""); group != "" {
					parameters += "." + group
				}
				parameters += "/" + p.Name
			}
			return []any{c.Name, c.Spec.Controller, parameters, table.Age(c.CreationTimestamp, now)}
		},
	},
)

const maxIngressController = 250

func validateIngressClass(c *networkingv1.IngressClass) field.ErrorList {
	var errs field.ErrorList
	controller := specPath.Child("controller")
	if len(c.Spec.Controller) > maxIngressController {
		errs = append(errs, field.TooLong(controller, "", maxIngressController))
	}
	errs = append(errs, validation.IsDomainPrefixedPath(controller, c.Spec.Controller)...)
	p, at := c.Spec.Parameters, specPath.Child("parameters")
	if p == nil {
		return errs
	}
	if p.APIGroup != nil {
		errs = append(errs, validate.Invalid(*p.APIGroup, validation.IsDNS1123Subdomain(*p.APIGroup), at.Child("apiGroup"))...)
	}
	errs = append(errs, validate.PathSegment(p.Kind, at.Child("kind"))...)
	errs = append(errs, validate.PathSegment(p.Name, at.Child("name"))...)
	scopes := []string{networkingv1.IngressClassParametersReferenceScopeCluster, networkingv1.IngressClassParametersReferenceScopeNamespace}
	if p.Scope == nil {
		return append(errs, field.Required(at.Child("scope"), ""))
	}
	errs = append(errs, validate.OneOf(*p.Scope, scopes, at.Child("scope"))...)
	namespace := at.Child("namespace")
	switch inNamespace := *p.Scope == networkingv1.IngressClassParametersReferenceScopeNamespace; {
	case inNamespace && ptr.Deref(p.Namespace, "") == "":
		errs = append(errs, field.Required(namespace, "`parameters.scope` is set to 'Namespace'"))
	case inNamespace:
		errs = append(errs, validate.Invalid(*p.Namespace, apivalidation.ValidateNamespaceName(*p.Namespace, false), namespace)...)
	case p.Namespace != nil:
		errs = append(errs, field.Forbidden(namespace, "`parameters.scope` is set to 'Cluster'"))
	}
	return errs
}

// WarnOfIngress returns a warning if the class of a new Ingress does not exist. The built-in proxy
// serves only those that name its class, so probably nothing serves it.
func WarnOfIngress(v *fsm.View, i *networkingv1.Ingress) []string {
	class := ptr.Deref(i.Spec.IngressClassName, i.Annotations[networkingv1beta1.AnnotationIngressClass])
	if class != "" && v.Get(ingressClassKind.Key("", class)) != nil {
		return nil
	}
	missing := "no class is named, and none is the default"
	if class != "" {
		missing = fmt.Sprintf("there is no IngressClass %q", class)
	}
	return []string{"spec.ingressClassName: " + missing + ": until a controller serves the Ingress, " +
		"requests reach its Services only by a load balancer's address or a node port"}
}

// ChooseIngressClass sets the default IngressClass on a new Ingress that names none. Of several
// defaults it takes the newest.
func ChooseIngressClass(d *Decoder, v *fsm.View, i *networkingv1.Ingress) error {
	if i.Spec.IngressClassName != nil || i.Annotations[networkingv1beta1.AnnotationIngressClass] != "" {
		return nil
	}
	classes, err := List[*networkingv1.IngressClass](d, v, ingressClassKind.GroupResource(), "")
	if err != nil {
		return err
	}
	var chosen *networkingv1.IngressClass
	for _, c := range classes {
		if c.Annotations[networkingv1.AnnotationIsDefaultIngressClass] == "true" &&
			(chosen == nil || chosen.CreationTimestamp.Before(&c.CreationTimestamp)) {
			chosen = c
		}
	}
	if chosen != nil {
		i.Spec.IngressClassName = ptr.To(chosen.Name)
	}
	return nil
}
