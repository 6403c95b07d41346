package nodelifecycle

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/nodeutil"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
)

// reasonWaitingForNode is that of the event which says why a pod is not replaced.
const reasonWaitingForNode = "WaitingForNode"

// readTies returns the ties of a pod. One that has ended has none, because it will not run or write again.
func (n *pass) readTies(pod *corev1.Pod) resource.Ties {
	if podutil.Finished(pod) || (podutil.Succeeded(pod) && !podutil.HasRunningContainer(pod)) {
		return resource.Ties{}
	}
	ties, err := resource.TiesOf(n.Decoder, n.View, pod)
	if err != nil {
		n.plan.AddProblem(plan.ObjectError(pod, err))
	}
	return ties
}

// staysForData reports whether a pod waits for its node, however long that is down. Its successor would
// start without the data, and would stay where it is when the node returns.
func (n *pass) staysForData(pod *corev1.Pod, node *corev1.Node) bool {
	return pod.DeletionTimestamp == nil && !nodeutil.OutOfService(node) && n.tiesOf(pod).Stay != ""
}

// needsProofOfEnd reports whether a pod of an unreachable node must stay in the API for as long as it may run.
// Its successor waits for that: in a StatefulSet for its name, in a Job for its place, and in the scheduler for its claims.
func (n *pass) needsProofOfEnd(pod *corev1.Pod) bool {
	return resource.InStatefulSet(pod) || resource.FenceAfter(pod) > 0 || n.tiesOf(pod).Once != ""
}

// explainWaiting tells each pod of a node that is down why it is not replaced, and how to change that.
func (n *pass) explainWaiting(node *corev1.Node) {
	_, tainted := n.lostAt(node)
	down := tainted || wire.VerdictOf(node) == wire.Lost
	if !down || nodeutil.OutOfService(node) {
		return
	}
	for _, pod := range n.podsOn(node.Name) {
		if owner := plan.ControllerOf(pod); owner != nil && owner.Kind == "DaemonSet" {
			continue
		}
		if why := n.whyWaiting(pod, node); why != "" {
			n.plan.Add(n.WarnBlocked(pod, plan.Event{Source: evictionEventSource, Reason: reasonWaitingForNode,
				Message: "Node " + node.Name + " is down. " + why}))
		}
	}
}

// whyWaiting returns "" for a pod that is replaced as usual.
func (n *pass) whyWaiting(pod *corev1.Pod, node *corev1.Node) string {
	ties, terminating := n.tiesOf(pod), pod.DeletionTimestamp != nil
	release := "A release of the node also gives up the data in its hostPaths. If the machine is off, run: " + nodeutil.OutOfServiceCommand(node.Name)
	dispose := fmt.Sprintf("sheepctl annotate --overwrite pod %s -n %s %s=true", pod.Name, pod.Namespace, wire.AnnotationRebalance)
	unconfirmed := terminating && nodeutil.ReadyStatus(node) == corev1.ConditionUnknown && resource.FenceAfter(pod) == 0
	switch {
	case n.staysForData(pod, node):
		return fmt.Sprintf("The pod waits for it, because %s. To give that data up, run: %s", ties.Stay, dispose)
	case unconfirmed && ties.Once != "":
		return fmt.Sprintf("The pod may still run there, so its successor waits, because %s. %s", ties.Once, release)
	case unconfirmed && resource.InStatefulSet(pod):
		return "The pod may still run there, so its StatefulSet does not replace it. " + release
	case terminating:
		return ""
	case ties.NoEarlyCopy != "" && !resource.InStatefulSet(pod) && ties.Once == "" && !ties.Local:
		return fmt.Sprintf("The pod gets no replacement until it is evicted, because %s. If that data is disposable, run: %s", ties.NoEarlyCopy, dispose)
	case ties.NoCopy == "" && hasReplicas(pod): // it gets an early copy
		return ""
	}
	if why := n.whyLingers(pod, node, &unreachableTaint); why != "" {
		return fmt.Sprintf("The pod is evicted only after about six minutes, because %s. %s", why, release)
	}
	return ""
}

// hasReplicas reports whether the pod's controller can start a copy of it.
func hasReplicas(pod *corev1.Pod) bool {
	owner := plan.ControllerOf(pod)
	return owner != nil && (owner.Kind == "ReplicaSet" || owner.Kind == "ReplicationController")
}
