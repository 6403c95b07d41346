package deployment

import (
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	networkingv1 "k8s.io/api/networking/v1"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

// routedServices returns the Services that select the pods of an old ReplicaSet and of the new template, and that
// an Ingress or an HTTPRoute names. That spares all other rollouts the proxies, which know whether a route is served.
func (ro *rollout) routedServices(old *appsv1.ReplicaSet) (names []string) {
	namespace, newLabels := ro.updated.Namespace, ro.updated.Spec.Template.Labels
	candidates := ro.Index().Selecting(res.Services, namespace, newLabels)
	for _, s := range plan.DecodeAll[*corev1.Service](ro.World, slices.Values(candidates)) {
		selector := labels.SelectorFromSet(s.Spec.Selector)
		selectsBoth := selector.Matches(labels.Set(newLabels)) && selector.Matches(labels.Set(old.Spec.Template.Labels))
		if selectsBoth && (ro.ingressNames(s) || ro.httpRouteNames(s)) {
			names = append(names, s.Name)
		}
	}
	return names
}

func (r *pass) ingressNames(s *corev1.Service) bool {
	isService := func(b *networkingv1.IngressBackend) bool {
		return b != nil && b.Service != nil && b.Service.Name == s.Name
	}
	leadsThere := func(p networkingv1.HTTPIngressPath) bool { return isService(&p.Backend) }
	for _, in := range plan.DecodeAll[*networkingv1.Ingress](r.World, r.View.List(res.Ingresses, s.Namespace)) {
		if isService(in.Spec.DefaultBackend) {
			return true
		}
		for _, rule := range in.Spec.Rules {
			if rule.HTTP != nil && slices.ContainsFunc(rule.HTTP.Paths, leadsThere) {
				return true
			}
		}
	}
	return false
}

func (r *pass) httpRouteNames(s *corev1.Service) bool {
	for _, route := range plan.DecodeAll[*resource.Custom](r.World, r.View.List(res.HTTPRoutes, "")) {
		for _, rule := range listIn(route.Content["spec"], "rules") {
			for _, item := range listIn(rule, "backendRefs") {
				ref, _ := item.(map[string]any)
				namespace, explicit := ref["namespace"].(string)
				if !explicit {
					namespace = route.Namespace
				}
				if name, _ := ref["name"].(string); name == s.Name && namespace == s.Namespace {
					return true
				}
			}
		}
	}
	return false
}

// listIn returns a field of a JSON object, or nil if that is no list.
func listIn(object any, field string) []any {
	fields, _ := object.(map[string]any)
	list, _ := fields[field].([]any)
	return list
}
