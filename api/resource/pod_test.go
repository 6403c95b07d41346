package resource

import (
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// Job queues hold a pod with a scheduling gate, and narrow its nodes before they remove the gate.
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
	selective := plain.DeepCopy()
	selective.Spec.NodeSelector = map[string]string{"disk": "ssd"}
	require(selective, term("a"), term("b"))
	for name, c := range map[string]struct {
		old    *corev1.Pod
		change func(*corev1.Pod)
		want   string
	}{
		"a first selector":    {plain, func(p *corev1.Pod) { p.Spec.NodeSelector = map[string]string{"flavor": "spot"} }, ""},
		"a first affinity":    {plain, func(p *corev1.Pod) { require(p, term("a")) }, ""},
		"one more label":      {selective, func(p *corev1.Pod) { p.Spec.NodeSelector["flavor"] = "spot" }, ""},
		"another value":       {selective, func(p *corev1.Pod) { p.Spec.NodeSelector["disk"] = "hdd" }, "only additions to spec.nodeSelector are allowed"},
		"a label less":        {selective, func(p *corev1.Pod) { p.Spec.NodeSelector = nil }, "only additions to spec.nodeSelector are allowed"},
		"one expression more": {selective, func(p *corev1.Pod) { require(p, term("a", "c"), term("b")) }, ""},
		"another expression":  {selective, func(p *corev1.Pod) { require(p, term("c"), term("b")) }, "only additions are allowed (no mutations or deletions)"},
		"one term more":       {selective, func(p *corev1.Pod) { require(p, term("a"), term("b"), term("c")) }, "no additions/deletions to non-empty NodeSelectorTerms"},
		"no affinity":         {selective, func(p *corev1.Pod) { p.Spec.Affinity = nil }, "no additions/deletions to non-empty NodeSelectorTerms"},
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
