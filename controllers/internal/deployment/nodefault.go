package deployment

import (
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/nodeutil"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
)

// diagnosisTime is how long an agent gets to report that it cannot start a pod because its disk hangs.
const diagnosisTime = 30 * time.Second

// nodeFault says which fault of a node explains all that the rollout lacks, or is "".
func (ro *rollout) nodeFault() (why string) {
	broken := ""
	nodes := ro.AllNodes()
	isBroken := func(node *corev1.Node) bool { return ro.cannotStartPods(node) && isUp(node) } // a dead one keeps its taint
	if at := slices.IndexFunc(nodes, isBroken); at >= 0 {
		broken = cannotStart(nodes[at].Name)
	}
	if ro.newSet == nil || replicas(ro.newSet) == 0 {
		if ro.updated.Spec.Strategy.Type == appsv1.RecreateDeploymentStrategyType {
			return broken // such a node cannot stop the old pods either
		}
		return ""
	}
	var others []*corev1.Pod
	active := int32(0)
	for _, pod := range ro.podsOf.By(ro.newSet) {
		if !podutil.Active(pod) {
			continue
		}
		active++
		excuse := ro.excuse(pod, broken)
		if excuse == "" {
			others = append(others, pod)
		} else if why == "" {
			why = excuse
		}
	}
	// A lost node's pods have replacements beside them, which may be starting.
	unexplained := int32(len(others)) - ro.count(others, ro.updated.Spec.MinReadySeconds).available
	switch {
	case active-unexplained >= replicas(ro.newSet):
		return why
	case unexplained == 0:
		return broken // a pod has just been deleted there
	}
	return ""
}

// excuse says why a node is to blame if the pod is not available, or is "". broken is the excuse of any
// node that cannot start pods: this pod may replace one from there, or have no other place.
func (ro *rollout) excuse(pod *corev1.Pod, broken string) string {
	node, age := ro.nodeOf(pod), ro.Elapsed(pod.CreationTimestamp.Time)
	switch {
	case node == nil:
		return broken
	case ro.isDown(node):
		return "node " + node.Name + " is down, or has just returned"
	case ro.cannotStartPods(node):
		return cannotStart(node.Name)
	case broken != "" && ro.recovering(age):
		return broken
	case isCreating(pod) && age.Abs() < diagnosisTime:
		ro.plan.RequeueAfter(diagnosisTime - age)
		return "node " + node.Name + " is still creating pod " + pod.Name
	}
	return ""
}

func cannotStart(node string) string {
	return "node " + node + " cannot start pods, or has just been repaired"
}

func isUp(node *corev1.Node) bool {
	return wire.HealthOf(node) != wire.NodeDown
}

// isDown reports whether the node is down, or has just returned.
func (ro *rollout) isDown(node *corev1.Node) bool {
	if !isUp(node) {
		return true
	}
	return slices.ContainsFunc(node.Status.Conditions, func(c corev1.NodeCondition) bool {
		return (c.Type == corev1.NodeReady || c.Type == wire.ConditionUnreachable) && ro.recovering(ro.Elapsed(c.LastTransitionTime.Time))
	})
}

// cannotStartPods reports whether the node cannot start pods, or has just been repaired.
func (ro *rollout) cannotStartPods(node *corev1.Node) bool {
	at, repaired := nodeutil.RepairedAt(node)
	return nodeutil.CannotStartPods(node) || repaired && ro.recovering(ro.Elapsed(at))
}

// isCreating reports whether the pod's node has neither started a container of it, nor reported an error.
func isCreating(pod *corev1.Pod) bool {
	tried := func(s corev1.ContainerStatus) bool {
		waiting := s.State.Waiting
		return waiting == nil || waiting.Reason != "ContainerCreating" && waiting.Reason != "PodInitializing"
	}
	return !slices.ContainsFunc(pod.Status.InitContainerStatuses, tried) && !slices.ContainsFunc(pod.Status.ContainerStatuses, tried)
}
