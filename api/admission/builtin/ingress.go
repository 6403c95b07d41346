package builtin

import (
	"errors"
	"maps"
	"strings"
	"unicode"

	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/ingress"
	"github.com/shepherd-project/shepherd/api/resource"
)

// warnOfAnnotations says what the built-in proxy will not do for a new or changed Ingress.
func (s *Steps) warnOfAnnotations(r *Request) error {
	i, ok := r.Object.(*networkingv1.Ingress)
	if !ok || r.Controller || r.Subresource != "" {
		return nil
	}
	if old, ok := r.Old.(*networkingv1.Ingress); ok && maps.Equal(old.Annotations, i.Annotations) && apiequality.Semantic.DeepEqual(old.Spec, i.Spec) {
		return nil
	}
	view := r.View // a closure that held r would move every request to the heap
	classes, failed := resource.List[*networkingv1.IngressClass](s.Decoder, view, "ingressclasses.networking.k8s.io", "")
	in := ingress.Input{IngressClasses: classes, Ingresses: []*networkingv1.Ingress{i}, Service: func(name ingress.Name) *corev1.Service {
		service, _, err := resource.Get[*corev1.Service](s.Decoder, view, "services", name.Namespace, name.Name)
		failed = errors.Join(failed, err)
		return service
	}}
	for _, namespace := range ingress.SiblingNamespaces(classes, i) {
		others, err := resource.List[*networkingv1.Ingress](s.Decoder, view, "ingresses.networking.k8s.io", namespace)
		failed = errors.Join(failed, err)
		for _, other := range others {
			if other.Name != i.Name || other.Namespace != i.Namespace {
				in.Ingresses = append(in.Ingresses, other)
			}
		}
	}
	r.warn(ingress.Warnings(in))
	if failed != nil {
		return apierrors.NewInternalError(failed)
	}
	return nil
}

// warn adds warnings that quote the user's text. A header cannot have control characters.
func (r *Request) warn(warnings []string) {
	for _, warning := range warnings {
		r.Warnings = append(r.Warnings, strings.Join(strings.FieldsFunc(strings.ToValidUTF8(warning, ""), unicode.IsControl), " "))
	}
}
