package resource

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Queues hold pods back by a gate, and choose the nodes before they open it.
func TestGatedPodsAreNarrowed(t *testing.T) {
	term := func(values ...string) corev1.NodeSelectorTerm {
		var term corev1.NodeSelectorTerm
		for _, value := range values {
			term.MatchExpressions = append(term.MatchExpressions, corev1.NodeSelectorRequirement{Key: value, Operator: corev1.NodeSelectorOpExists})
		}
		return term
	}
	require := func(p *corev1.Pod, terms ...corev1.NodeSelectorTerm) {
		p.Spec.Affinity = &corev1.Affinity{NodeAffinity: &corev1.NodeAffinity{
			RequiredDuringSchedulingIgnoredDuringExecution: &corev1.NodeSelector{NodeSelectorTerms: terms}}}
	}
	plain := samples(t)["pods"].(*corev1.Pod)
	plain.ResourceVersion = "5"
	plain.Spec.SchedulingGates = []corev1.PodSchedulingGate{{Name: "example.com/queue"}}
	choosy := plain.DeepCopy()
	choosy.Spec.NodeSelector = map[string]string{"disk": "ssd"}
	require(choosy, term("a"), term("b"))
	for name, c := range map[string]struct {
		old    *corev1.Pod
		change func(*corev1.Pod)
		want   string
	}{
		"a first selector":    {plain, func(p *corev1.Pod) { p.Spec.NodeSelector = map[string]string{"flavor": "spot"} }, ""},
		"a first affinity":    {plain, func(p *corev1.Pod) { require(p, term("a")) }, ""},
		"one more label":      {choosy, func(p *corev1.Pod) { p.Spec.NodeSelector["flavor"] = "spot" }, ""},
		"another value":       {choosy, func(p *corev1.Pod) { p.Spec.NodeSelector["disk"] = "hdd" }, "only additions to spec.nodeSelector are allowed"},
		"a label less":        {choosy, func(p *corev1.Pod) { p.Spec.NodeSelector = nil }, "only additions to spec.nodeSelector are allowed"},
		"one expression more": {choosy, func(p *corev1.Pod) { require(p, term("a", "c"), term("b")) }, ""},
		"another expression":  {choosy, func(p *corev1.Pod) { require(p, term("c"), term("b")) }, "only additions are allowed (no mutations or deletions)"},
		"one term more":       {choosy, func(p *corev1.Pod) { require(p, term("a"), term("b"), term("c")) }, "no additions/deletions to non-empty NodeSelectorTerms"},
		"no affinity":         {choosy, func(p *corev1.Pod) { p.Spec.Affinity = nil }, "no additions/deletions to non-empty NodeSelectorTerms"},
		"no gate": {func() *corev1.Pod { p := plain.DeepCopy(); p.Spec.SchedulingGates = nil; return p }(),
			func(p *corev1.Pod) { p.Spec.NodeSelector = map[string]string{"flavor": "spot"} }, "changed: nodeSelector"},
		"affinity to pods": {plain, func(p *corev1.Pod) {
			p.Spec.Affinity = &corev1.Affinity{PodAffinity: &corev1.PodAffinity{PreferredDuringSchedulingIgnoredDuringExecution: []corev1.WeightedPodAffinityTerm{
				{Weight: 1, PodAffinityTerm: corev1.PodAffinityTerm{TopologyKey: "zone", LabelSelector: &metav1.LabelSelector{}}}}}}
		}, "changed: affinity"},
	} {
		p := c.old.DeepCopy()
		c.change(p)
		expect(t, name, updateErrors(podKind, p, c.old), c.want)
	}
}
