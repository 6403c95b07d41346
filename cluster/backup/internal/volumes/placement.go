package volumes

import (
	"errors"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/replica"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volumebackup"
)

// chooseNode prefers the node of the claim that gets the volume, and then that of the one that was saved.
// The affinities and tolerations of its pods were met there.
func (w *world) chooseNode(src *source, old *corev1.PersistentVolume) (string, error) {
	if src.Node != "" {
		return src.Node, nil
	}
	original, err := w.claim(src.Namespace, src.Claim)
	nodes, listErr := resource.List[*corev1.Node](w.decoder, w.view, "nodes", "")
	if err := errors.Join(err, listErr); err != nil {
		return "", err
	}
	var candidates []string
	if old != nil {
		candidates = append(candidates, resource.NodeOfVolume(old))
	}
	if original != nil {
		candidates = append(candidates, original.node)
	}
	for _, t := range w.tasks { // the volumes of a pod must be on one node
		sibling := t.Kind == volumebackup.KindFill && t.Backup.Group == src.Backup.Group && t.Backup.Claim != src.Claim
		isCopy := t.Volumes[0].Claim != t.Backup.Claim
		if sibling && isCopy == (src.Into != src.Claim) {
			candidates = append(candidates, t.Node)
		}
	}
	if slices.ContainsFunc(nodes, func(n *corev1.Node) bool { return n.Name == src.Spec.Node && !n.Spec.Unschedulable }) {
		candidates = append(candidates, src.Spec.Node)
	}
	others, err := w.spreadOrder(nodes, src.Namespace)
	if err != nil {
		return "", err
	}
	candidates = append(candidates, others...)
	if src.Spec.Class == replica.Class || replica.Is(old) {
		supports := func(name string) bool {
			return slices.ContainsFunc(nodes, func(n *corev1.Node) bool { return n.Name == name && replica.Supports(n) })
		}
		candidates = append(slices.DeleteFunc(slices.Clone(candidates), func(name string) bool { return !supports(name) }), candidates...)
	}
	for _, name := range candidates {
		if name != "" && w.nodeProblem(name) == "" {
			return name, nil
		}
	}
	return "", refusef("no node is ready and schedulable: name one with --node")
}

// spreadOrder returns the nodes that take any pod, first those with the fewest volumes of a namespace.
// The pods of different volumes may have to run on different nodes.
func (w *world) spreadOrder(nodes []*corev1.Node, namespace string) (names []string, err error) {
	volumes, err := resource.List[*corev1.PersistentVolume](w.decoder, w.view, volumeResource, "")
	if err != nil {
		return nil, err
	}
	count := map[string]int{}
	for _, v := range volumes {
		wanted := v.DeletionTimestamp == nil && v.Status.Phase != corev1.VolumeReleased
		if wanted && v.Spec.ClaimRef != nil && v.Spec.ClaimRef.Namespace == namespace {
			count[resource.NodeOfVolume(v)]++
		}
	}
	repels := func(t corev1.Taint) bool { return t.Effect != corev1.TaintEffectPreferNoSchedule }
	for _, node := range nodes {
		if !node.Spec.Unschedulable && !slices.ContainsFunc(node.Spec.Taints, repels) {
			names = append(names, node.Name)
		}
	}
	slices.SortStableFunc(names, func(a, b string) int { return count[a] - count[b] })
	return names, nil
}
