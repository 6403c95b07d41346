package scheduler

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
	"k8s.io/klog/v2"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/nodefeature"
)

// nodeFit is how a node fits a pod, without regard to other pods.
type nodeFit struct {
	reason     string // why it cannot go there, or ""
	matches    bool   // the node selector and the required node affinity
	tolerated  bool   // all taints except PreferNoSchedule
	softTaints int    // untolerated PreferNoSchedule taints
	preferred  int64  // the weight of the preferred node affinity terms that match
}

// nodeFits caches the fit of all nodes, for all pods with equal constraints.
type nodeFits struct {
	key    string // the encoded constraints
	byNode []nodeFit
}

// maxNodeFits is for how many sets of constraints the fit is cached. One takes about 250 KB for
// 5,000 nodes.
const maxNodeFits = 128

// nodeFitsFor computes the fit of all nodes, or returns that of an earlier pod with equal
// constraints, as the pods of one owner have.
func (s *State) nodeFitsFor(pod *corev1.Pod) (*nodeFits, error) {
	spec := corev1.PodSpec{NodeSelector: pod.Spec.NodeSelector, Tolerations: pod.Spec.Tolerations}
	if a := pod.Spec.Affinity; a != nil && a.NodeAffinity != nil {
		spec.Affinity = &corev1.Affinity{NodeAffinity: a.NodeAffinity}
	}
	key, err := spec.Marshal()
	if err != nil {
		return nil, fmt.Errorf("scheduling constraints of the pod: %w", err)
	}
	if resource.FenceAfter(pod) > 0 {
		key = append(key, "fenced"...)
	}
	needs := nodefeature.Needs(&pod.Spec)
	for _, need := range needs {
		key = append(key, need.String()...)
	}
	dataNode := ""
	if s.source != nil && s.source.DataNode != nil {
		dataNode = s.source.DataNode(pod)
	}
	if dataNode != "" {
		key = append(key, "data on "+dataNode...)
	}
	if known := s.nodeFits[string(key)]; known != nil {
		return known, nil
	}
	preferred, err := preference(pod)
	if err != nil {
		return nil, err
	}
	out := &nodeFits{key: string(key), byNode: make([]nodeFit, len(s.nodes))}
	required := nodeaffinity.GetRequiredNodeAffinity(pod)
	for i, n := range s.nodes {
		out.byNode[i] = nodeFitOf(pod, n.object, required)
		out.byNode[i].preferred = preferred(n.object)
		if need := nodefeature.Missing(n.object, needs...); need != nil && out.byNode[i].reason == "" {
			out.byNode[i].reason = "node(s) lacked the feature " + need.String()
		}
		if dataNode != "" && dataNode != n.object.Name {
			out.byNode[i].reason = "node(s) didn't have the data of the pod's hostPath"
		}
	}
	if len(s.nodeFits) >= maxNodeFits {
		clear(s.nodeFits)
	}
	s.nodeFits[out.key] = out
	return out, nil
}

// nodeFitOf gives the first reason against the node, in the order in which Kubernetes
// looks for them.
func nodeFitOf(pod *corev1.Pod, n *corev1.Node, required nodeaffinity.RequiredNodeAffinity) nodeFit {
	matches, err := required.Match(n)
	s := nodeFit{matches: matches && err == nil}
	taint := untolerated(pod, n)
	cordoned := n.Spec.Unschedulable && !tolerates(pod, &corev1.Taint{Key: corev1.TaintNodeUnschedulable, Effect: corev1.TaintEffectNoSchedule})
	reachable := wire.VerdictOf(n) == wire.Reachable
	outdated := nodefeature.Outdated(n)
	s.tolerated = taint == nil && !cordoned && !outdated && reachable // the verdict comes before the taint does
	for i := range n.Spec.Taints {
		if t := &n.Spec.Taints[i]; t.Effect == corev1.TaintEffectPreferNoSchedule && !tolerates(pod, t) {
			s.softTaints++
		}
	}
	switch {
	case n.DeletionTimestamp != nil:
		s.reason = "node(s) were being deleted"
	case cordoned:
		s.reason = "node(s) were unschedulable"
	case taint != nil:
		s.reason = fmt.Sprintf("node(s) had untolerated taint {%s: %s}", taint.Key, taint.Value)
	case !wire.NodeReady(n):
		s.reason = "node(s) were not ready"
	case !reachable:
		s.reason = "node(s) were unreachable"
	case resource.FenceAfter(pod) > 0 && !nodefeature.OwnAgent(n):
		s.reason = "node(s) had no Shepherd agent, which fencing needs"
	case err != nil:
		s.reason = fmt.Sprintf("node(s) didn't match Pod's node affinity/selector: %v", err)
	case !matches:
		s.reason = "node(s) didn't match Pod's node affinity/selector"
	case outdated: // last, so that only pods that could run there advise the upgrade
		s.reason = "node(s) had " + nodefeature.OutdatedAgent
	}
	return s
}

// untolerated returns the first taint that keeps the pod off the node.
func untolerated(pod *corev1.Pod, n *corev1.Node) *corev1.Taint {
	for i := range n.Spec.Taints {
		taint := &n.Spec.Taints[i]
		if taint.Effect == corev1.TaintEffectPreferNoSchedule || taint.Key == corev1.TaintNodeUnschedulable {
			continue // the first only lowers the score, the second has its own reason
		}
		if !tolerates(pod, taint) {
			return taint
		}
	}
	return nil
}

// tolerates reports whether one of the pod's tolerations covers the taint.
func tolerates(pod *corev1.Pod, taint *corev1.Taint) bool {
	for i := range pod.Spec.Tolerations {
		if pod.Spec.Tolerations[i].ToleratesTaint(klog.Background(), taint, false) {
			return true
		}
	}
	return false
}

// preference returns the function that weighs a node by the pod's preferred
// node affinity.
func preference(pod *corev1.Pod) (func(*corev1.Node) int64, error) {
	affinity := pod.Spec.Affinity
	if affinity == nil || affinity.NodeAffinity == nil ||
		len(affinity.NodeAffinity.PreferredDuringSchedulingIgnoredDuringExecution) == 0 {
		return func(*corev1.Node) int64 { return 0 }, nil
	}
	terms, err := nodeaffinity.NewPreferredSchedulingTerms(
		affinity.NodeAffinity.PreferredDuringSchedulingIgnoredDuringExecution)
	if err != nil {
		return nil, fmt.Errorf("preferred node affinity: %w", err)
	}
	return terms.Score, nil
}
