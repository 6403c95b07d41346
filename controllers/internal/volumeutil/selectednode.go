package volumeutil

import (
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/controllers/internal/plan"
)

// A provisioner rejects a node by removing the claim's selected-node annotation. The claim
// remembers the nodes of the current round, so that the next one is tried at once, and the same
// one only after a pause.

const (
	// AnnotationTriedNodes is the time of the last selection, then the nodes, separated by commas.
	AnnotationTriedNodes = "shepherd.io/tried-nodes"
	maxTriedNodes        = 16
	ProvisioningRetry    = 10 * time.Second
)

// rejectedNodes returns the nodes that the provisioner has rejected in this round, and the time
// until the next round may begin.
func rejectedNodes(w *plan.World, c *corev1.PersistentVolumeClaim) (nodes []string, pause time.Duration) {
	text, names, found := strings.Cut(c.Annotations[AnnotationTriedNodes], ",")
	if !found || c.Annotations[AnnotationSelectedNode] != "" || c.Spec.VolumeName != "" {
		return nil, 0
	}
	if at, err := time.Parse(time.RFC3339, text); err == nil && !at.After(w.Now) {
		pause = ProvisioningRetry - w.Now.Sub(at)
	}
	return strings.SplitN(names, ",", maxTriedNodes), pause
}

// NodeRejected reports whether the node must not be selected for the claim in this round.
func NodeRejected(w *plan.World, c *corev1.PersistentVolumeClaim, node string) bool {
	nodes, _ := rejectedNodes(w, c)
	return len(nodes) >= maxTriedNodes || slices.Contains(nodes, node)
}

// SelectNode returns the claim with the node for which its volume is to be provisioned.
func SelectNode(w *plan.World, c *corev1.PersistentVolumeClaim, node string) *corev1.PersistentVolumeClaim {
	tried, _ := rejectedNodes(w, c)
	updated := c.DeepCopy()
	metav1.SetMetaDataAnnotation(&updated.ObjectMeta, AnnotationSelectedNode, node)
	updated.Annotations[AnnotationTriedNodes] = w.Timestamp().Format(time.RFC3339) + "," + strings.Join(append(tried, node), ",")
	return updated
}

// RetryRejectedNodes forgets the rejected nodes after the pause. It reports whether there are any.
func RetryRejectedNodes(w *plan.World, p *plan.Plan, c *corev1.PersistentVolumeClaim) bool {
	nodes, pause := rejectedNodes(w, c)
	if pause > 0 {
		p.RequeueAfter(pause)
	} else if len(nodes) > 0 {
		updated := c.DeepCopy()
		delete(updated.Annotations, AnnotationTriedNodes)
		p.Add((&plan.Change{}).Update(c, updated))
	}
	return len(nodes) > 0
}
