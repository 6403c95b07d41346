package deployment

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podcontrol"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
)

const (
	// moveTimeout is how long a move may take, beside minReadySeconds.
	moveTimeout = 3 * time.Minute
	// budgetRetry is when a move asks a disruption budget again.
	budgetRetry = 2 * time.Second
)

// stepMoves looks at the pods that the rebalancer, the scheduler or a drain has marked with a resource.Move. It returns
// the change that ends one of these moves, or else the pod for which the ReplicaSet has one more. That
// is one at most, so every maxSurge that allows a move holds. All state is in the mark: a new leader
// continues at any step.
func (r *pass) stepMoves(set *replicator, pods []*corev1.Pod) (moving *corev1.Pod, ended *plan.Change) {
	for _, pod := range pods {
		move := resource.MoveOf(pod)
		if !move.InFlight() {
			continue
		}
		d, err := resource.MovableIn(r.Decoder, r.View, pod)
		if err != nil {
			r.plan.AddProblem(plan.ObjectError(pod, err))
			continue
		}
		if why := r.obsolete(set, d, pod, move); why != "" {
			return nil, r.cancelMove(set, pod, why)
		}
		timeout := moveTimeout + plan.Seconds(d.Spec.MinReadySeconds)
		left := timeout - r.Elapsed(move.Time.Time)
		if left <= 0 || left > timeout+plan.MaxClockSkew {
			return nil, r.failMove(set, pods, pod, fmt.Sprintf("it did not finish within %v", timeout))
		}
		r.plan.RequeueAfter(left)
		if moving == nil && !r.rollingOut(set, d) { // a drain waits for the new pods of a rollout instead
			moving = pod
		}
	}
	if moving == nil || len(pods) <= set.replicas {
		return moving, nil
	}
	for _, pod := range pods {
		if c := podutil.Condition(pod, corev1.PodScheduled); c != nil && c.Reason == corev1.PodReasonUnschedulable && pod.Status.NominatedNodeName == "" {
			return nil, r.failMove(set, pods, moving, "the new pod fits on no node: "+c.Message)
		}
	}
	if resource.MoveOf(moving).Reason == resource.MoveRebalance {
		return moving, r.finishMove(set, pods, moving)
	}
	return moving, nil
}

// obsolete says why a move is no longer wanted, or is "". d is nil if the pod cannot move.
func (r *pass) obsolete(set *replicator, d *appsv1.Deployment, pod *corev1.Pod, move resource.Move) string {
	switch node := r.nodeOf(pod); {
	case d == nil || set.replicas == 0:
		return "its Deployment has changed"
	case move.Reason == resource.MoveDrain && (node == nil || !node.Spec.Unschedulable):
		return "its node is no longer cordoned"
	case move.Reason == resource.MoveRebalance && r.rollingOut(set, d):
		return "a rollout has begun"
	case move.Reason == resource.MoveRebalance:
		return r.tiesOf(pod).Keep
	}
	return ""
}

// uncordoned reports whether a change of a Node has ended its cordon.
func uncordoned(versions []*corev1.Node) bool {
	return len(versions) == 2 && versions[0].Spec.Unschedulable && !versions[1].Spec.Unschedulable
}

// rollingOut reports whether the Deployment needs its surge for a rollout.
func (r *pass) rollingOut(set *replicator, d *appsv1.Deployment) bool {
	others := slices.ContainsFunc(r.setsOf.By(d), func(s *appsv1.ReplicaSet) bool { return s.UID != set.owner.GetUID() && replicas(s) > 0 })
	return others || !d.Spec.Paused && heldTemplate(set.owner) == "" && !podcontrol.SameTemplate(set.template, &d.Spec.Template)
}

// finishMove deletes a pod that has moved for the spread or to make room, once all others are available and its
// budgets allow that. It returns nil while the pod has to wait.
func (r *pass) finishMove(set *replicator, pods []*corev1.Pod, old *corev1.Pod) *plan.Change {
	others := without(pods, old)
	if int(r.count(others, set.minReady).available) < set.replicas {
		return nil
	}
	// The scheduler may have chosen another node than the rebalancer expected.
	replacement := r.newest(others)
	from, to := old.Spec.NodeName, replacement.Spec.NodeName
	freesNode := from != to && r.isNominated(from)
	if !freesNode && !podcontrol.NewSpread(r.World, without(pods, replacement)).Improves(from, to) {
		return r.failMove(set, pods, old, "the new pod's node "+replacement.Spec.NodeName+" does not improve the spread")
	}
	c := (&plan.Change{}).IfUnchanged(set.owner).IfLive(replacement).Delete(old, r.Now)
	if !r.spendBudgets(c, old) {
		r.plan.RequeueAfter(budgetRetry)
		return nil
	}
	r.RecordEvent(c, set.owner, plan.Event{Source: set.source, Reason: "Moved",
		Message: fmt.Sprintf("Deleted pod %s on %s: %s is available on %s", old.Name, old.Spec.NodeName, replacement.Name, replacement.Spec.NodeName)})
	return c
}

// isNominated reports whether a pod waits for room on the node.
func (r *pass) isNominated(node string) bool {
	return slices.ContainsFunc(plan.Find[*corev1.Pod](r.World, index.Unscheduled), func(pod *corev1.Pod) bool {
		return pod.Status.NominatedNodeName == node
	})
}

// spendBudgets reports whether the pod's disruption budgets let it go. It adds their new counts to
// the change, as an eviction does, so that both cannot take the last disruption.
func (r *pass) spendBudgets(c *plan.Change, pod *corev1.Pod) bool {
	budgets, err := r.Index().BudgetsOf(r.Decoder, pod)
	if err != nil {
		c.Fail(err)
	}
	for _, b := range budgets {
		after, err := r.Index().CountBudget(r.Decoder, b, map[types.UID]bool{pod.UID: true}, r.Timestamp())
		if err != nil {
			c.Fail(err)
			break
		}
		if after.Status.CurrentHealthy < after.Status.DesiredHealthy {
			return false
		}
		c.Update(b, resource.SpendBudget(b, after, pod, r.Timestamp()))
	}
	return true
}

// failMove gives a move up, and leaves the reason on the pod for whoever began it.
func (r *pass) failMove(set *replicator, pods []*corev1.Pod, old *corev1.Pod, why string) *plan.Change {
	move := resource.MoveOf(old)
	move.Time, move.Failure = r.Timestamp(), why
	c := (&plan.Change{}).IfUnchanged(set.owner).Update(old, resource.WithMove(old, move))
	if len(pods) > set.replicas && int(r.count(pods, 0).ready) == len(pods) {
		// The usual ranking might delete the old pod, and so finish the move after all.
		surplus := r.newest(without(pods, old))
		c.Delete(resource.WithMove(surplus, resource.Move{Reason: resource.MoveSurplus, Time: r.Timestamp()}), r.Now)
	}
	outcome := "It stays"
	if move.Reason == resource.MoveDrain {
		outcome = "A drain now evicts it without a replacement"
	}
	r.RecordEvent(c, set.owner, plan.Event{Source: set.source, Reason: "MoveFailed", Warning: true,
		Message: fmt.Sprintf("Cannot move pod %s off %s. %s. Cause: %s", old.Name, old.Spec.NodeName, outcome, why)})
	return c
}

// cancelMove takes the mark off a pod. Its replacement, if any, is then an ordinary surplus.
func (r *pass) cancelMove(set *replicator, pod *corev1.Pod, why string) *plan.Change {
	updated := pod.DeepCopy()
	delete(updated.Annotations, wire.AnnotationMove)
	c := (&plan.Change{}).Update(pod, updated)
	r.RecordEvent(c, set.owner, plan.Event{Source: set.source, Reason: "MoveCanceled", Message: "Pod " + pod.Name + " no longer moves: " + why})
	return c
}

// newest returns the pod that was created last. Timestamps have only seconds.
func (r *pass) newest(pods []*corev1.Pod) *corev1.Pod {
	created := func(pod *corev1.Pod) uint64 { return r.View.Get(plan.KeyOf(pod)).Created }
	return slices.MaxFunc(pods, func(a, b *corev1.Pod) int { return cmp.Compare(created(a), created(b)) })
}

func without(pods []*corev1.Pod, pod *corev1.Pod) []*corev1.Pod {
	return slices.DeleteFunc(slices.Clone(pods), func(p *corev1.Pod) bool { return p == pod })
}
