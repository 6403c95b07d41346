// Package statefulset keeps ordered pods with stable names, host names and volumes.
//
// A pod is replaced only after its object is gone. The replacement has the same name, so duplicates
// are impossible.
package statefulset

import (
	"maps"
	"slices"
	"strconv"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podcontrol"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

const eventSource = "statefulset-controller"

// pass is one pass over StatefulSets.
type pass struct {
	*plan.World
	plan      *plan.Plan
	podsOf    plan.Owned[*corev1.Pod]
	revisions *podcontrol.History
}

// Controller returns the StatefulSet controller.
func Controller(c *config.Config) plan.Controller {
	return plan.Controller{
		Name:                   "stateful sets",
		Period:                 c.ReplicationPeriod,
		Kinds:                  []string{res.StatefulSets, res.ControllerRevisions, res.Pods, res.Claims},
		Affects:                affects,
		Sweeps:                 []string{res.StatefulSets},
		RetryOnAdmissionChange: true,
		Plan:                   Plan,
	}
}

// Plan keeps one pod for each ordinal of each StatefulSet.
func Plan(w *plan.World) (*plan.Plan, error) {
	s := &pass{World: w, plan: &plan.Plan{}, podsOf: plan.NewOwned[*corev1.Pod](w, res.Pods), revisions: podcontrol.NewHistory(w)}
	for set := range plan.Each[*appsv1.StatefulSet](w, s.plan, res.StatefulSets) {
		s.plan.Add(s.statefulSet(set)...)
	}
	return s.plan, w.Err
}

func affects(i *plan.Impact) {
	// Pods are named SET-ORDINAL and claims TEMPLATE-SET-ORDINAL, whoever owns them.
	name := i.Key.Name[:max(strings.LastIndexByte(i.Key.Name, '-'), 0)]
	addNamed := func() {
		if set := i.View.Get(fsm.Key{Resource: res.StatefulSets, Namespace: i.Key.Namespace, Name: name}); set != nil {
			i.Add(set.Key)
		}
	}
	switch i.Key.Resource {
	case res.StatefulSets:
		i.Add(i.Key)
	case res.Pods, res.ControllerRevisions:
		i.AddAll(i.Owners(res.StatefulSets))
		addNamed()
	case res.Claims:
		for name != "" {
			_, name, _ = strings.Cut(name, "-")
			addNamed()
		}
	}
}

// statefulSet is one pass over one StatefulSet.
type statefulSet struct {
	*pass
	set      *appsv1.StatefulSet
	selector labels.Selector
	// update is the revision of the current template, and current the one that all pods had before.
	// They differ only during a rollout.
	update, current *appsv1.ControllerRevision

	first, last int                 // ordinals; last is the first one that is not wanted
	pods        map[int]*corev1.Pod // by ordinal
	condemned   []int               // ordinals of pods that are not wanted, highest first
	changes     []*plan.Change
	warned      bool // this pass has said that the rollout waits
}

func (all *pass) statefulSet(set *appsv1.StatefulSet) []*plan.Change {
	selector, err := podcontrol.Selector(set.Spec.Selector)
	if err != nil {
		all.plan.AddProblem(plan.ObjectError(set, err))
		return []*plan.Change{podcontrol.FailedCreate(all.World, set, eventSource, err)}
	}
	if set.DeletionTimestamp != nil || !all.NamespaceActive(set.Namespace) {
		return nil
	}
	orphans := slices.DeleteFunc(all.podsOf.Orphans(set, selector), func(pod *corev1.Pod) bool {
		_, named := ordinalOf(set, pod)
		return !named
	})
	if claims := podcontrol.ClaimPods(set, selector, all.podsOf.By(set), orphans); len(claims) > 0 {
		return claims // the next pass counts the pods that are owned then
	}
	update, changes := all.revisions.Sync(set, &set.Spec.Template, selector)
	if update == nil {
		return changes // the next pass makes pods of it
	}
	s := &statefulSet{pass: all, set: set, selector: selector, update: update, current: update, pods: map[int]*corev1.Pod{}}
	for _, revision := range all.revisions.List(set) {
		if revision.Name == set.Status.CurrentRevision {
			s.current = revision
		}
	}
	s.groupByOrdinal()
	if retained := s.retainClaims(); len(retained) > 0 {
		return retained // the next pass sees their new versions
	}
	if nodes, changed := podcontrol.DataNodes(all.World, all.plan, set, all.podsOf.By(set)); changed {
		updated := set.DeepCopy()
		nodes.WriteTo(updated)
		return []*plan.Change{(&plan.Change{}).Update(set, updated)} // before a pod gets a successor
	}
	s.sync()
	s.changes = append(s.changes, all.revisions.Truncate(set, ptr.Deref(set.Spec.RevisionHistoryLimit, 10), s.uses))
	return append(s.changes, s.status())
}

// uses reports whether a revision is the current or update revision, or that of a pod.
func (s *statefulSet) uses(revision *appsv1.ControllerRevision) bool {
	return revision == s.update || revision == s.current || slices.ContainsFunc(s.podsOf.By(s.set), func(pod *corev1.Pod) bool {
		return pod.Labels[podcontrol.RevisionLabel] == revision.Name
	})
}

// groupByOrdinal sorts the pods by their ordinals.
func (s *statefulSet) groupByOrdinal() {
	if s.set.Spec.Ordinals != nil {
		s.first = int(s.set.Spec.Ordinals.Start)
	}
	s.last = s.first + int(ptr.Deref(s.set.Spec.Replicas, 1))
	for _, pod := range s.podsOf.By(s.set) {
		if n, named := ordinalOf(s.set, pod); named {
			s.pods[n] = pod
		}
	}
	for _, n := range slices.Backward(slices.Sorted(maps.Keys(s.pods))) {
		if n < s.first || n >= s.last {
			s.condemned = append(s.condemned, n)
		}
	}
}

// ordinalOf reads the number at the end of a pod's name, if the name is one of the set's.
func ordinalOf(set *appsv1.StatefulSet, pod *corev1.Pod) (n int, named bool) {
	digits, named := strings.CutPrefix(pod.Name, set.Name+"-")
	n, err := strconv.Atoi(digits)
	if !named || err != nil || n < 0 || strconv.Itoa(n) != digits {
		return 0, false
	}
	return n, true
}

func podName(set *appsv1.StatefulSet, ordinal int) string {
	return set.Name + "-" + strconv.Itoa(ordinal)
}

// status plans the status; the change is empty if it is the same.
func (s *statefulSet) status() *plan.Change {
	old := &s.set.Status
	status := appsv1.StatefulSetStatus{ObservedGeneration: s.set.Generation, CurrentRevision: s.current.Name, UpdateRevision: s.update.Name,
		CollisionCount: old.CollisionCount}
	for _, pod := range s.pods {
		if podutil.Finished(pod) {
			continue
		}
		status.Replicas++
		if podutil.Ready(pod) {
			status.ReadyReplicas++
		}
		if s.hasBeenReady(pod) {
			status.AvailableReplicas++
		}
		if pod.DeletionTimestamp != nil {
			continue
		}
		if pod.Labels[podcontrol.RevisionLabel] == s.current.Name {
			status.CurrentReplicas++
		}
		if pod.Labels[podcontrol.RevisionLabel] == s.update.Name {
			status.UpdatedReplicas++
		}
	}
	complete := status.UpdatedReplicas == status.Replicas && status.ReadyReplicas == status.Replicas && int(status.Replicas) == s.last-s.first
	status.Conditions = s.conditions(complete)
	if complete {
		status.CurrentRevision, status.CurrentReplicas = status.UpdateRevision, status.UpdatedReplicas
	}
	c := &plan.Change{}
	if !apiequality.Semantic.DeepEqual(*old, status) {
		updated := s.set.DeepCopy()
		updated.Status = status
		c.Update(s.set, updated)
	}
	return c
}

// available reports whether a pod has been ready for long enough, and stays.
func (s *statefulSet) available(pod *corev1.Pod) bool {
	return s.hasBeenReady(pod) && podutil.Active(pod)
}

// hasBeenReady reports whether a pod has been ready for minReadySeconds.
func (s *statefulSet) hasBeenReady(pod *corev1.Pod) bool {
	yes, left := podcontrol.Available(s.World, pod, plan.Seconds(s.set.Spec.MinReadySeconds))
	if left > 0 {
		s.plan.RequeueAfter(left)
	}
	return yes
}
