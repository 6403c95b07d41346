package rebalance

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podcontrol"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/internal/scheduling"
)

const (
	// A Deployment gets maxAttempts moves in a row that fail, retryDelay apart. A node that arrives
	// later starts a new count.
	maxAttempts = 3
	retryDelay  = 10 * time.Minute
	// maxSources is how many of a Deployment's most crowded nodes a pass tries to relieve.
	maxSources = 3
	// nodesPerRead is how many nodes are scored in the time of one read.
	nodesPerRead = 16
)

// pass is one search for pods to move.
type pass struct {
	*plan.World
	plan      *plan.Plan
	nodes     int
	stable    stableNodes
	podsOf    plan.Owned[*corev1.Pod]
	setsOf    plan.Owned[*appsv1.ReplicaSet]
	relocator func() *scheduling.Relocator
}

func newPass(w *plan.World, p *plan.Plan, nodes []*corev1.Node, stable stableNodes) *pass {
	return &pass{
		World: w, plan: p, nodes: len(nodes), stable: stable,
		podsOf: plan.NewOwned[*corev1.Pod](w, res.Pods), setsOf: plan.NewOwned[*appsv1.ReplicaSet](w, res.ReplicaSets),
		relocator: sync.OnceValue(func() *scheduling.Relocator { return scheduling.NewRelocator(w, nodes) }),
	}
}

// deployment begins a move if the Deployment needs one, and reports whether it has one in flight.
func (r *pass) deployment(d *appsv1.Deployment) (moving bool) {
	if !r.wanted(d) || ptr.Deref(d.Spec.Replicas, 1) < 2 || r.fullySpread(d) {
		return false
	}
	var pods []*corev1.Pod
	for _, set := range r.setsOf.By(d) {
		pods = append(pods, r.podsOf.By(set)...)
	}
	pods = slices.DeleteFunc(pods, podutil.Finished)
	if slices.ContainsFunc(pods, r.departing) {
		return true
	}
	if !settled(d, pods) {
		return false
	}
	moving, err := r.begin(d, pods)
	if err != nil {
		r.plan.AddProblem(plan.ObjectError(d, err))
	}
	return moving
}

// fullySpread reports whether no two pods of a Deployment share a node or a zone, and no pod has a move.
// The check decodes no pod.
func (r *pass) fullySpread(d *appsv1.Deployment) bool {
	spread := podcontrol.NewSpread(r.World, nil)
	pods := 0
	for _, set := range r.setsOf.By(d) {
		for pod := range r.Index().Find(index.OwnedBy(string(set.UID))) {
			if pod.Key.Resource != res.Pods {
				continue
			}
			node := resource.NodeOfPod(pod)
			mayHaveMove := bytes.Contains(pod.Data, []byte(wire.AnnotationMove))
			if mayHaveMove || spread.Crowding(node) > 0 {
				return false
			}
			spread.Add(node, 1)
			pods++
		}
	}
	r.Reads += pods
	return true
}

// wanted reads the Deployment's annotation.
func (r *pass) wanted(d *appsv1.Deployment) bool {
	value, set := d.Annotations[wire.AnnotationRebalance]
	if set && value != "true" && value != "false" {
		r.plan.Add(r.WarnBlocked(d, plan.Event{Source: eventSource, Reason: "InvalidAnnotation",
			Message: fmt.Sprintf(`The pods are not rebalanced: the annotation %s must be "true" or "false", not %q`, wire.AnnotationRebalance, value)}))
	}
	return !set || value == "true"
}

// departing reports whether a pod is in a move, which lasts until it has stopped. One that overstays
// its grace period must not hold up the moves of other Deployments.
func (r *pass) departing(pod *corev1.Pod) bool {
	move := resource.MoveOf(pod)
	return move.InFlight() && (pod.DeletionTimestamp == nil || r.Elapsed(pod.DeletionTimestamp.Time) < 0)
}

// settled reports whether the Deployment has exactly its replicas, all up to date and available.
func settled(d *appsv1.Deployment, pods []*corev1.Pod) bool {
	n, s := ptr.Deref(d.Spec.Replicas, 1), &d.Status
	active := d.DeletionTimestamp == nil && !d.Spec.Paused
	observed := s.ObservedGeneration == d.Generation
	rolledOut := s.Replicas == n && s.UpdatedReplicas == n && s.AvailableReplicas == n
	if !active || !observed || !rolledOut {
		return false
	}
	return len(pods) == int(n) && !slices.ContainsFunc(pods, func(pod *corev1.Pod) bool { return !resource.Healthy(pod) })
}

// begin marks a pod of one of the most crowded nodes, if the scheduler has a better node for it.
func (r *pass) begin(d *appsv1.Deployment, pods []*corev1.Pod) (bool, error) {
	spread, failed := podcontrol.NewSpread(r.World, pods), lastFailure(pods)
	ranked := podcontrol.RankForDeletion(pods)
	slices.SortStableFunc(ranked, func(a, b *corev1.Pod) int {
		return cmp.Compare(spread.Crowding(b.Spec.NodeName), spread.Crowding(a.Spec.NodeName))
	})
	tried := map[string]bool{}
	for _, pod := range ranked {
		from := pod.Spec.NodeName
		if len(tried) == maxSources || spread.Crowding(from) < 2 {
			break
		}
		if tried[from] || !r.stable.has(r.World, from) || r.Elapsed(pod.CreationTimestamp.Time) < r.Config.RebalanceDelay {
			continue
		}
		ties, err := resource.TiesOf(r.Decoder, r.View, pod)
		if err != nil {
			return false, err
		}
		if ties.NoCopy != "" || ties.Keep != "" {
			continue
		}
		tried[from] = true
		r.Reads += r.nodes / nodesPerRead
		to, err := r.relocator().Relocate(pod, func(to *corev1.Node) bool {
			return r.stable.has(r.World, to.Name) && spread.Improves(from, to.Name) && r.nextAttempt(failed, to) > 0
		})
		if err != nil {
			return false, err
		}
		if to != nil {
			return r.mark(d, pod, to, r.nextAttempt(failed, to))
		}
	}
	return false, nil
}

// mark begins the move of a pod, or says in an event why it must wait.
func (r *pass) mark(d *appsv1.Deployment, pod *corev1.Pod, to *corev1.Node, attempt int) (bool, error) {
	switch why, err := r.obstacle(pod); {
	case err != nil:
		return false, err
	case why != "":
		r.plan.Add(r.ReportBlocked(d, plan.Event{Source: eventSource, Reason: "RebalanceBlocked", Message: "The pods could be spread better, but " + why}))
		return false, nil
	}
	marked := resource.WithMove(pod, resource.Move{Reason: resource.MoveRebalance, Time: r.Timestamp(), Attempt: attempt})
	c := (&plan.Change{}).IfLive(d).Update(pod, marked)
	r.RecordEvent(c, d, plan.Event{Source: eventSource, Reason: "Rebalancing",
		Message: fmt.Sprintf("Moving pod %s off %s: %s has fewer pods of this Deployment near it", pod.Name, pod.Spec.NodeName, to.Name)})
	r.plan.Add(c)
	return true, nil
}

// lastFailure returns the latest move of these pods that has failed, or the zero value.
func lastFailure(pods []*corev1.Pod) (last resource.Move) {
	for _, pod := range pods {
		if m := resource.MoveOf(pod); m.Failure != "" && m.Reason == resource.MoveRebalance && m.Time.After(last.Time.Time) {
			last = m
		}
	}
	return last
}

// nextAttempt numbers a move to a node after the last failed one. It is 0 if none may begin.
func (r *pass) nextAttempt(failed resource.Move, to *corev1.Node) int {
	if failed.Failure == "" {
		return 1
	}
	switch waited, present := r.Elapsed(failed.Time.Time), r.Elapsed(arrivedAt(to)); {
	case present >= 0 && present < waited:
		return 1
	case waited < retryDelay || failed.Attempt >= maxAttempts:
		return 0
	}
	return failed.Attempt + 1
}

// obstacle says which disruption budget or quota forbids a move of the pod now, or is "".
func (r *pass) obstacle(pod *corev1.Pod) (string, error) {
	budgets, err := r.Index().BudgetsOf(r.Decoder, pod)
	if err != nil {
		return "", err
	}
	for _, b := range budgets {
		counted, err := r.Index().CountBudget(r.Decoder, b, nil, r.Timestamp())
		if err != nil {
			return "", err
		}
		if counted.Status.DisruptionsAllowed == 0 {
			return "the PodDisruptionBudget " + b.Name + " allows no disruption", nil
		}
	}
	charges, err := resource.NewCharges(r.Decoder, r.View, pod.Namespace, r.Now)
	if err != nil {
		return "", err
	}
	charges.RecountWith(r.Index().CountQuota)
	if err = charges.Add(pod, nil); errors.Is(err, resource.ErrQuota) {
		return "one more pod does not fit: " + err.Error(), nil
	}
	return "", err
}
