package podspec

import (
	"fmt"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
)

// TestPlacementTermsAreBounded checks the limit on scheduling terms. One pod with ten thousand of them
// would keep the scheduler busy for many seconds in each pass.
func TestPlacementTermsAreBounded(t *testing.T) {
	for name, add := range map[string]func(*corev1.PodSpec, string){
		"spread": func(s *corev1.PodSpec, key string) {
			s.TopologySpreadConstraints = append(s.TopologySpreadConstraints, corev1.TopologySpreadConstraint{MaxSkew: 1, TopologyKey: key, WhenUnsatisfiable: corev1.DoNotSchedule})
		},
		"pods": func(s *corev1.PodSpec, key string) {
			a := s.Affinity.PodAntiAffinity
			a.RequiredDuringSchedulingIgnoredDuringExecution = append(a.RequiredDuringSchedulingIgnoredDuringExecution, corev1.PodAffinityTerm{TopologyKey: key})
		},
		"nodes": func(s *corev1.PodSpec, key string) {
			r := s.Affinity.NodeAffinity.RequiredDuringSchedulingIgnoredDuringExecution
			r.NodeSelectorTerms = append(r.NodeSelectorTerms, corev1.NodeSelectorTerm{MatchExpressions: []corev1.NodeSelectorRequirement{{Key: key, Operator: corev1.NodeSelectorOpExists}}})
		},
	} {
		s := &corev1.PodSpec{Affinity: &corev1.Affinity{PodAntiAffinity: &corev1.PodAntiAffinity{}, NodeAffinity: &corev1.NodeAffinity{
			RequiredDuringSchedulingIgnoredDuringExecution: &corev1.NodeSelector{NodeSelectorTerms: []corev1.NodeSelectorTerm{{}}}}}}
		for i := range maxSchedulingTerms - 1 {
			add(s, fmt.Sprint("key", i))
		}
		if errs := validateScheduling(s, specPath); len(errs) > 0 {
			t.Errorf("%s: %v", name, errs)
		}
		add(s, "one")
		add(s, "more")
		if errs := validateScheduling(s, specPath); len(errs) != 1 || errs[0].Type != field.ErrorTypeTooMany {
			t.Errorf("%s: %v, want too many", name, errs)
		}
	}
}
