package podspec

import (
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/validation/field"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource/internal/defaults"
)

// readinessTaints are those of a node that is not ready or not reachable.
var readinessTaints = [...]string{corev1.TaintNodeNotReady, corev1.TaintNodeUnreachable}

func hasNoExecuteToleration(p *corev1.Pod, key string) bool {
	return slices.ContainsFunc(p.Spec.Tolerations, func(t corev1.Toleration) bool {
		return (t.Key == key || t.Key == "") && (t.Effect == corev1.TaintEffectNoExecute || t.Effect == "")
	})
}

// KeepAdmissionDefaults lets an update leave out what the server added when the pod was created.
func KeepAdmissionDefaults(n, o *corev1.Pod) {
	defaults.Value(&n.Spec.Resources, o.Spec.Resources)
	if !apiequality.Semantic.DeepEqual(n.Spec.Resources, o.Spec.Resources) {
		DefaultResources(&n.Spec)
	}
	defaults.Value(&n.Spec.Priority, o.Spec.Priority)
	defaults.Value(&n.Spec.PreemptionPolicy, o.Spec.PreemptionPolicy)
	for _, t := range o.Spec.Tolerations {
		if slices.Contains(readinessTaints[:], t.Key) && t.Effect == corev1.TaintEffectNoExecute && !hasNoExecuteToleration(n, t.Key) {
			n.Spec.Tolerations = append(n.Spec.Tolerations, t)
		}
	}
	if n.Spec.Affinity == nil && len(n.Spec.TopologySpreadConstraints) == 0 {
		return
	}
	merged := n.Spec.DeepCopy()
	MergeLabelKeys(merged, o.Labels)
	if apiequality.Semantic.DeepEqual(merged.Affinity, o.Spec.Affinity) {
		n.Spec.Affinity = merged.Affinity
	}
	if apiequality.Semantic.DeepEqual(merged.TopologySpreadConstraints, o.Spec.TopologySpreadConstraints) {
		n.Spec.TopologySpreadConstraints = merged.TopologySpreadConstraints
	}
}

// MergeLabelKeys adds the pod's values of matchLabelKeys and mismatchLabelKeys to their
// selectors. It is idempotent.
func MergeLabelKeys(s *corev1.PodSpec, labels map[string]string) {
	EachPodSelector(s, specPath, func(selector *metav1.LabelSelector, match, mismatch []string, _ *field.Path) {
		if selector == nil || len(match)+len(mismatch) == 0 {
			return
		}
		has := map[[3]string]bool{}
		for _, r := range selector.MatchExpressions {
			has[[3]string{r.Key, string(r.Operator), strings.Join(r.Values, ",")}] = true
		}
		add := func(keys []string, operator metav1.LabelSelectorOperator) {
			for _, key := range keys {
				if value, ok := labels[key]; ok && !has[[3]string{key, string(operator), value}] {
					selector.MatchExpressions = append(selector.MatchExpressions, metav1.LabelSelectorRequirement{Key: key, Operator: operator, Values: []string{value}})
				}
			}
		}
		add(match, metav1.LabelSelectorOpIn)
		add(mismatch, metav1.LabelSelectorOpNotIn)
	})
}

// EachPodSelector visits the topology spread constraints and the pod affinity terms.
func EachPodSelector(s *corev1.PodSpec, path *field.Path, visit func(selector *metav1.LabelSelector, match, mismatch []string, at *field.Path)) {
	for i, c := range s.TopologySpreadConstraints {
		visit(c.LabelSelector, c.MatchLabelKeys, nil, path.Child("topologySpreadConstraints").Index(i))
	}
	if s.Affinity == nil {
		return
	}
	terms := func(name string, a *corev1.PodAffinity) {
		if a == nil {
			return
		}
		at := path.Child("affinity", name)
		for i, t := range a.RequiredDuringSchedulingIgnoredDuringExecution {
			visit(t.LabelSelector, t.MatchLabelKeys, t.MismatchLabelKeys, at.Child("requiredDuringSchedulingIgnoredDuringExecution").Index(i))
		}
		for i, weighted := range a.PreferredDuringSchedulingIgnoredDuringExecution {
			t := weighted.PodAffinityTerm
			visit(t.LabelSelector, t.MatchLabelKeys, t.MismatchLabelKeys, at.Child("preferredDuringSchedulingIgnoredDuringExecution").Index(i).Child("podAffinityTerm"))
		}
	}
	terms("podAffinity", s.Affinity.PodAffinity)
	terms("podAntiAffinity", (*corev1.PodAffinity)(s.Affinity.PodAntiAffinity))
}

// SyncPodIPs makes podIP the first of podIPs if either has changed. If they differ, podIP wins.
func SyncPodIPs(n, o *corev1.PodStatus) {
	switch {
	case n.PodIP == o.PodIP && slices.Equal(n.PodIPs, o.PodIPs):
	case n.PodIP == "" && len(n.PodIPs) > 0:
		n.PodIP = n.PodIPs[0].IP
	case n.PodIP != "" && (len(n.PodIPs) == 0 || n.PodIPs[0].IP != n.PodIP):
		n.PodIPs = []corev1.PodIP{{IP: n.PodIP}}
	}
}

// AddDefaultTolerations lets a pod tolerate not-ready and unreachable nodes for that many seconds,
// unless it has its own toleration of the taint.
func AddDefaultTolerations(p *corev1.Pod, seconds int64) {
	added := make([]corev1.Toleration, 0, len(readinessTaints))
	for _, key := range readinessTaints {
		if !hasNoExecuteToleration(p, key) {
			added = append(added, corev1.Toleration{Key: key, Operator: corev1.TolerationOpExists, Effect: corev1.TaintEffectNoExecute,
				TolerationSeconds: ptr.To(seconds)})
		}
	}
	p.Spec.Tolerations = slices.Concat(p.Spec.Tolerations, added)
}
