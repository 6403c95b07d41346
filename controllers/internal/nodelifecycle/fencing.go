package nodelifecycle

import (
	"slices"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/nodeutil"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
)

// enforcesFence is false for a node whose agent would run a fenced pod without a lease.
func enforcesFence(node *corev1.Node) bool {
	return slices.Contains(node.Status.DeclaredFeatures, resource.FeatureFence)
}

// fenceTimeout is the heartbeat age of its node at which a fenced pod must have stopped.
func fenceTimeout(pod *corev1.Pod) time.Duration {
	return nodeutil.FenceTimeout(resource.FenceAfter(pod))
}

// releaseFenced removes a terminating fenced pod once its node's heartbeat age shows that it must
// have stopped.
//
// The view of this pass is older than the ages. So the servers were asked after the pod was marked
// as deleted. An agent that returns later sees the mark before it starts the pod again; one that
// returned before has made the age small.
//
// Invariant: a fenced pod and its replacement never run at once. The pod's lease starts no later than a
// heartbeat that a quorum has recorded, and its node's kernel kills it at the lease's end. A heartbeat age
// is never too high, so an age beyond fenceTimeout proves that end. Only the rates of the clocks must
// agree.
func (n *pass) releaseFenced(c *plan.Change, pod *corev1.Pod, age time.Duration) {
	if len(pod.Finalizers) > 0 {
		return // it keeps its name until the owner of the finalizer has done its part
	}
	if left := fenceTimeout(pod) - age; left > 0 {
		n.plan.RequeueAfter(left)
		return
	}
	c.Remove(pod)
	n.RecordEvent(c, pod, plan.Event{Source: evictionEventSource, Reason: "Fenced",
		Message: "Removing the pod: its fencing lease expired and it was terminated on node " + pod.Spec.NodeName})
	n.plan.Add(c)
}
