package findings

import (
	"fmt"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// refusedReason is the problem of an Ingress whose routes respond with an error instead.
const refusedReason = "UnsupportedAnnotation"

// annotationReasons are the problems that an Ingress shows by itself. The others need more than buildRoutes has.
var annotationReasons = []string{refusedReason, "IgnoredAnnotation", "InvalidAnnotation", "LiteralPath", "PathConflict"}

func (v *verdict) annotations() {
	optional := map[metav1.Object]bool{}
	for _, r := range v.routes.Ingresses {
		in := r.Object
		optional[in] = r.BackendsOptional
		if v.Missing["services"] != nil && in.Annotations["nginx.ingress.kubernetes.io/auth-url"] != "" {
			continue // it would seem refused for the lack of its Service
		}
		for _, p := range r.Problems {
			if !slices.Contains(annotationReasons, p.Reason) {
				continue
			}
			f := v.checkObject("ingress", ingressResource, in.Namespace, in.Name).variant(p.Reason).
				add(Warning, p.Message, fmt.Sprintf("correct it with `sheepctl edit ingress %s -n %s`", in.Name, in.Namespace))
			if p.Reason == refusedReason {
				f.Status, f.Rank, f.Effect = Failed, rankSite, "the routes of "+f.Subject+" respond with an error"
			}
		}
	}
	for _, s := range v.sites {
		s.backendsOptional = optional[s.object]
	}
}
