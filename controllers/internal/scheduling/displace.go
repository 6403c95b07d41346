package scheduling

import (
	"fmt"
	"slices"
	"time"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/internal/volumeutil"
	"github.com/shepherd-project/shepherd/controllers/scheduler"
)

const (
	// successorWait is how long a displaced pod stays for a started successor, which may itself be waiting for the database.
	successorWait = 20 * time.Second
	// rolloutWait is how long the database waits for a rollout to replace the pod. A stuck one never does.
	rolloutWait = 45 * time.Second
	// displaceRetry is when a displacement looks at its victims and their budgets again.
	displaceRetry = time.Second
)

// displace moves other pods away for a pod that has to run beside a copy of its replicated volume. It returns what
// it has reserved, which may be nothing.
func (s *volumeBinder) displace(p *plan.Plan, state *scheduler.State, pod *corev1.Pod) (reservation, error) {
	if s.preFilter(pod) != "" || s.checkPredecessors(pod) != "" || !s.hasIdleReplicas(pod) {
		return reservation{}, nil
	}
	chosen, err := state.Displace(pod, s.isMovable)
	if chosen == nil {
		return reservation{}, err
	}
	reserved := reservation{node: chosen.Node.Name, rollouts: s.awaitedRollouts(pod, chosen.Victims)}
	for _, victim := range chosen.Victims {
		p.Add(s.moveAside(victim, pod, reserved.rollouts))
		p.RequeueAfter(displaceRetry)
	}
	return reserved, nil
}

// awaitedRollouts returns the victims that serve while their Deployments roll out. A wait that the pod has not
// recorded yet begins now.
func (s *volumeBinder) awaitedRollouts(pod *corev1.Pod, victims []*corev1.Pod) rolloutWaits {
	recorded := rolloutWaitsOf(pod)
	waits := rolloutWaits{}
	for _, victim := range victims {
		d := s.surgeOf(victim)
		if !resource.Healthy(victim) || d == nil || d.Status.UpdatedReplicas >= d.Status.Replicas {
			continue
		}
		since, ok := recorded[victim.UID]
		if !ok {
			since = s.TimestampCeil()
		}
		waits[victim.UID] = since
	}
	return waits
}

// hasIdleReplicas reports whether the pod has replicated volumes, and no other pod uses them.
func (s *volumeBinder) hasIdleReplicas(pod *corev1.Pod) (has bool) {
	for _, name := range volumeutil.ClaimsOf(pod) {
		if s.Replicas(s.VolumeOf(name)) == nil {
			continue
		}
		if len(s.users(name)) > 0 {
			return false
		}
		has = true
	}
	return has
}

// isMovable is false for a pod whose owners or budgets cannot be read. Their controllers report that.
func (s *volumeBinder) isMovable(pod *corev1.Pod) bool {
	ties, err := resource.TiesOf(s.Decoder, s.View, pod)
	template := s.templateOf(pod)
	if err != nil || ties.Keep != "" || template == nil || template.Spec.NodeName != "" {
		return false
	}
	return s.surgeOf(pod) != nil || s.budgetsAllow(pod)
}

func (s *volumeBinder) templateOf(pod *corev1.Pod) *corev1.PodTemplateSpec {
	if set, ok := plan.Decode[*appsv1.ReplicaSet](s.World, s.ControllerIn(res.ReplicaSets, pod)); ok {
		return &set.Spec.Template
	}
	if set, ok := plan.Decode[*appsv1.StatefulSet](s.World, s.ControllerIn(res.StatefulSets, pod)); ok {
		return &set.Spec.Template
	}
	return nil
}

// surgeOf returns the pod's Deployment if a successor can start before the pod stops, and otherwise nil.
func (s *volumeBinder) surgeOf(pod *corev1.Pod) *appsv1.Deployment {
	d, _ := resource.MovableIn(s.Decoder, s.View, pod) // isMovable has read the same objects
	return d
}

// hasRunElsewhere reports whether the victim's own template has had its time on other nodes that are up: a pod has
// run there, and none that may still become ready has only just started.
func (s *volumeBinder) hasRunElsewhere(victim *corev1.Pod) (has bool) {
	set, ok := plan.Decode[*appsv1.ReplicaSet](s.World, s.ControllerIn(res.ReplicaSets, victim))
	if !ok {
		return false
	}
	for _, pod := range plan.NewOwned[*corev1.Pod](s.World, res.Pods).By(set) {
		if pod.Spec.NodeName == victim.Spec.NodeName || s.Index().IsUnreachable(pod.Spec.NodeName) || !podutil.Active(pod) {
			continue
		}
		if s.hasRun(pod) {
			has = true
		} else if podutil.HasRunningContainer(pod) && !resource.Healthy(pod) {
			return false
		}
	}
	return has
}

// hasRun reports whether a container of the pod has run for successorWait, or has already been restarted.
func (s *volumeBinder) hasRun(pod *corev1.Pod) bool {
	for _, c := range slices.Concat(pod.Status.InitContainerStatuses, pod.Status.ContainerStatuses) {
		if c.RestartCount > 0 {
			return true
		}
		if c.State.Running != nil && s.hasWaited(c.State.Running.StartedAt, successorWait) {
			return true
		}
	}
	return false
}

// hasWaited reports whether a wait is over. It begins again under a new leader: without one, no rollout advances,
// and no pod can report that it is ready.
func (s *volumeBinder) hasWaited(since metav1.Time, wait time.Duration) bool {
	return s.Elapsed(since.Time).Abs() >= wait && s.Now.Sub(s.TermStart) >= wait
}

func (s *volumeBinder) budgetsAllow(pod *corev1.Pod) bool {
	if !resource.Healthy(pod) {
		return true
	}
	budgets, err := s.Index().BudgetsOf(s.Decoder, pod)
	for _, b := range budgets {
		after, err := s.Index().CountBudget(s.Decoder, b, map[types.UID]bool{pod.UID: true}, s.Timestamp())
		if err != nil || after.Status.CurrentHealthy < after.Status.DesiredHealthy {
			return false
		}
	}
	return err == nil
}

// moveAside returns a victim's next step, which may be empty. If it serves, it gets a resource.Move, and its
// ReplicaSet deletes it once a successor is available.
func (s *volumeBinder) moveAside(victim, pod *corev1.Pod, rollouts rolloutWaits) *plan.Change {
	c := &plan.Change{}
	why := fmt.Sprintf("pod %s can run only on node %s, beside its replicated volume", pod.UID, victim.Spec.NodeName)
	move := resource.MoveOf(victim)
	rolloutSince, rollingOut := rollouts[victim.UID]
	surges := resource.Healthy(victim) && s.surgeOf(victim) != nil && !rollingOut // a rollout needs the surge for itself
	triedLately := move.Reason != "" && s.Elapsed(move.Time.Time).Abs() < successorWait

	needsMove := surges && !move.InFlight() && !triedLately
	awaitsRollout := rollingOut && !s.hasWaited(rolloutSince, rolloutWait)
	awaitsSuccessor := surges && (!s.hasWaited(move.Time, successorWait) || !s.hasRunElsewhere(victim))
	switch {
	case needsMove:
		c.Update(victim, resource.WithMove(victim, resource.Move{Reason: resource.MoveRebalance, Time: s.Timestamp(), Attempt: 1}))
		s.RecordEvent(c, victim, plan.Event{Source: eventSource, Reason: "Displaced", Message: "Moving the pod: " + why})
	case awaitsRollout, awaitsSuccessor:
		return c // the victim stays for now
	case s.budgetsAllow(victim):
		marked := victim.DeepCopy()
		resource.MarkDisrupted(marked, corev1.PodReasonPreemptionByScheduler, eventSource+": "+why, s.Timestamp())
		c.Delete(marked, s.Now)
		s.RecordEvent(c, victim, plan.Event{Source: eventSource, Reason: "Displaced", Message: "Deleting the pod: " + why})
		SpendBudgets(s.World, c, []*corev1.Pod{victim})
	}
	return c
}
