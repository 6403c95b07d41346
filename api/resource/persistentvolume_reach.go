package resource

import (
	corev1 "k8s.io/api/core/v1"
	"k8s.io/component-helpers/scheduling/corev1/nodeaffinity"
)

// ReasonSplitClaim is the status reason of a volume that was reserved for a claim which then got another one.
// Pods may have written to its directory, so it is neither reclaimed nor bound again.
const ReasonSplitClaim = "SplitClaim"

// VolumeReach returns a function that says whether a node meets the volume's node affinity.
func VolumeReach(v *corev1.PersistentVolume) func(*corev1.Node) bool {
	if v.Spec.NodeAffinity == nil || v.Spec.NodeAffinity.Required == nil {
		return func(*corev1.Node) bool { return true }
	}
	selector, err := nodeaffinity.NewNodeSelector(v.Spec.NodeAffinity.Required)
	return func(node *corev1.Node) bool { return err == nil && selector.Match(node) }
}
