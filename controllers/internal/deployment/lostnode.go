package deployment

import (
	"fmt"
	"slices"
	"strings"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/klog/v2"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/nodeutil"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	// returnDelay is how long the surplus stays after a node's return. Its pods still have the status
	// from before the loss, and a machine that has rebooted needs a moment to correct that.
	returnDelay = 10 * time.Second
	// maxLostPerReplica limits the pods that do not count. Another scheduler or a webhook may put
	// each replacement on the lost node too.
	maxLostPerReplica = 2
)

// splitLost separates the active pods of an owner into those that count as replicas, and those on
// lost nodes that get a replacement. These are not deleted here: the node controller evicts them at
// the usual time, or they count again when their node returns.
func (r *pass) splitLost(owner plan.Object, template *corev1.PodTemplateSpec, replicas int, pods []*corev1.Pod) (counted, lost []*corev1.Pod) {
	if r.Index().Count(index.Unreachable, 1) == 0 || template.Spec.NodeName != "" {
		return pods, nil
	}
	if d := r.deploymentOf(owner); d != nil && d.Spec.Strategy.Type == appsv1.RecreateDeploymentStrategyType {
		return pods, nil
	}
	for _, pod := range pods {
		if len(lost) < maxLostPerReplica*replicas && r.replacedEarly(pod) {
			lost = append(lost, pod)
		} else {
			counted = append(counted, pod)
		}
	}
	return counted, lost
}

// deploymentOf returns the Deployment that controls a ReplicaSet, or nil.
func (r *pass) deploymentOf(set plan.Object) *appsv1.Deployment {
	d, _ := plan.Decode[*appsv1.Deployment](r.World, r.ControllerIn(res.Deployments, set))
	return d
}

// nodeOf returns the pod's node, or nil.
func (r *pass) nodeOf(pod *corev1.Pod) *corev1.Node {
	return plan.Lookup[*corev1.Node](r.World, res.Nodes, "", pod.Spec.NodeName)
}

// replacedEarly reports whether the pod is on a lost node, and may run twice.
func (r *pass) replacedEarly(pod *corev1.Pod) bool {
	if !r.Index().IsUnreachable(pod.Spec.NodeName) || toleratesLonger(pod, r.Config.EvictionGrace) {
		return false
	}
	if node := r.nodeOf(pod); node == nil || wire.VerdictOf(node) != wire.Lost {
		return false
	}
	duplicable, err := resource.Duplicable(r.Decoder, r.View, pod)
	if err != nil {
		r.plan.AddProblem(plan.ObjectError(pod, err))
	}
	return duplicable
}

// toleratesLonger reports whether the pod has asked to stay on a failed node for longer than the grace.
func toleratesLonger(pod *corev1.Pod, grace time.Duration) bool {
	return slices.ContainsFunc(pod.Spec.Tolerations, func(t corev1.Toleration) bool {
		tolerates := func(key string) bool {
			return t.ToleratesTaint(klog.Background(), &corev1.Taint{Key: key, Effect: corev1.TaintEffectNoExecute}, false)
		}
		return (t.TolerationSeconds == nil || *t.TolerationSeconds > resource.TolerationSeconds(grace)) &&
			(tolerates(corev1.TaintNodeUnreachable) || tolerates(corev1.TaintNodeNotReady))
	})
}

// explainReplacements adds an event about the lost pods to the changes that create pods.
func (r *pass) explainReplacements(set *replicator, lost []*corev1.Pod, changes []*plan.Change) []*plan.Change {
	if len(lost) == 0 || len(changes) == 0 || len(changes[0].Created) == 0 {
		return changes
	}
	var names []string
	for _, pod := range lost {
		names = append(names, pod.Name+" on "+pod.Spec.NodeName)
	}
	r.RecordEvent(changes[0], set.owner, plan.Event{Source: set.source, Reason: "ReplacingLostPods", Warning: true,
		Message: fmt.Sprintf("Replacing the pods of lost nodes, which stay until their node returns or they are evicted: %s", strings.Join(names, ", "))})
	return changes
}

// awaitReturned reports whether it is too early to choose the surplus, because the node of one of
// the pods has just returned. It asks for a pass when that time is over.
func (r *pass) awaitReturned(set *replicator, pods []*corev1.Pod) bool {
	if set.replicas == 0 {
		return false
	}
	for _, pod := range pods {
		node := r.nodeOf(pod)
		if node == nil || nodeutil.ReturnedAt(node).IsZero() {
			continue
		}
		if left := returnDelay - r.Elapsed(nodeutil.ReturnedAt(node)); left > 0 && left < plan.MaxClockSkew {
			r.plan.RequeueAfter(left)
			return true
		}
	}
	return false
}

// doubtful reports whether a pod's status cannot be trusted, because its node is unreachable or removed.
func (r *pass) doubtful(pod *corev1.Pod) bool {
	return r.Index().IsUnreachable(pod.Spec.NodeName) || r.View.Get(fsm.Key{Resource: res.Nodes, Name: pod.Spec.NodeName}) == nil
}
