package controllers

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

	"github.com/shepherd-project/shepherd/fsm"
)

const statefulBy = "statefulset-controller" // the source of its events

// statefulSets is one pass over StatefulSets.
type statefulSets struct {
	*world
	plan      *plan
	podsOf    owned[*corev1.Pod]
	revisions *revisions
}

// statefulSetController returns the StatefulSet controller.
func statefulSetController(c *Config) controller {
	return controller{
		name:    "stateful sets",
		period:  c.ReplicationPeriod,
		kinds:   []string{resStatefulSets, resControllerRevisions, resPods, resClaims},
		affects: affectsStatefulSets,
		sweeps:  []string{resStatefulSets},
		admits:  true,
		plan:    planStatefulSets,
	}
}

// planStatefulSets keeps the numbered pods of each StatefulSet. A pod is replaced only when
// it is gone from the state, because the new one has its name: there are never two.
func planStatefulSets(w *world) (*plan, error) {
	s := &statefulSets{world: w, plan: &plan{}, podsOf: newOwned[*corev1.Pod](w, resPods), revisions: w.revisions()}
	for set := range each[*appsv1.StatefulSet](w, s.plan, resStatefulSets) {
		s.plan.add(s.statefulSet(set)...)
	}
	return s.plan, w.err
}

func affectsStatefulSets(i *impact) {
	// Pods are named SET-ORDINAL and claims TEMPLATE-SET-ORDINAL, whoever owns them.
	name := i.key.Name[:max(strings.LastIndexByte(i.key.Name, '-'), 0)]
	addNamed := func() {
		if set := i.view.Get(fsm.Key{Resource: resStatefulSets, Namespace: i.key.Namespace, Name: name}); set != nil {
			i.add(set.Key)
		}
	}
	switch i.key.Resource {
	case resStatefulSets:
		i.add(i.key)
	case resPods, resControllerRevisions:
		i.addAll(i.owners(resStatefulSets))
		addNamed()
	case resClaims:
		for name != "" {
			_, name, _ = strings.Cut(name, "-")
			addNamed()
		}
	}
}

// stateful reports whether the pod is one of a StatefulSet.
func stateful(pod *corev1.Pod) bool {
	ref := controllerOf(pod)
	return ref != nil && ref.Kind == "StatefulSet" && strings.HasPrefix(ref.APIVersion, appsv1.GroupName+"/")
}

// statefulSet is one pass over one StatefulSet.
type statefulSet struct {
	*statefulSets
	set      *appsv1.StatefulSet
	selector labels.Selector
	// update is the revision of the present template, current the one that all pods had
	// before; they are the same unless a rollout is under way.
	update, current *appsv1.ControllerRevision

	first, last int                 // ordinals; last is the first one that is not wanted
	pods        map[int]*corev1.Pod // by ordinal
	leftover    []int               // ordinals of pods that are not wanted, highest first
	changes     []*change
}

func (all *statefulSets) statefulSet(set *appsv1.StatefulSet) []*change {
	selector, err := podSelector(set.Spec.Selector)
	if err != nil {
		all.plan.problem(describe(set, err))
		return []*change{all.failedCreate(set, statefulBy, err)}
	}
	if set.DeletionTimestamp != nil || !all.live(set.Namespace) {
		return nil
	}
	orphans := slices.DeleteFunc(all.podsOf.orphans(set, selector), func(pod *corev1.Pod) bool {
		_, named := ordinalOf(set, pod)
		return !named
	})
	if claims := claim(set, selector, all.podsOf.by(set), orphans); len(claims) > 0 {
		return claims // the next pass counts the pods that are owned then
	}
	update, changes := all.revisions.newest(set, &set.Spec.Template, selector)
	if update == nil {
		return changes // the next pass makes pods of it
	}
	s := &statefulSet{statefulSets: all, set: set, selector: selector, update: update, current: update, pods: map[int]*corev1.Pod{}}
	for _, revision := range all.revisions.of(set) {
		if revision.Name == set.Status.CurrentRevision {
			s.current = revision
		}
	}
	s.number()
	s.advance()
	s.changes = append(s.changes, all.revisions.trim(set, ptr.Deref(set.Spec.RevisionHistoryLimit, 10), s.uses))
	return append(s.changes, s.status())
}

// uses reports whether a revision is one of the two present ones, or a pod is of it.
func (s *statefulSet) uses(revision *appsv1.ControllerRevision) bool {
	return revision == s.update || revision == s.current || slices.ContainsFunc(s.podsOf.by(s.set), func(pod *corev1.Pod) bool {
		return pod.Labels[revisionLabel] == revision.Name
	})
}

// number sorts the pods by their ordinals.
func (s *statefulSet) number() {
	if s.set.Spec.Ordinals != nil {
		s.first = int(s.set.Spec.Ordinals.Start)
	}
	s.last = s.first + int(ptr.Deref(s.set.Spec.Replicas, 1))
	for _, pod := range s.podsOf.by(s.set) {
		if n, named := ordinalOf(s.set, pod); named {
			s.pods[n] = pod
		}
	}
	for _, n := range slices.Backward(slices.Sorted(maps.Keys(s.pods))) {
		if n < s.first || n >= s.last {
			s.leftover = append(s.leftover, n)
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
func (s *statefulSet) status() *change {
	old := &s.set.Status
	status := appsv1.StatefulSetStatus{ObservedGeneration: s.set.Generation, CurrentRevision: s.current.Name, UpdateRevision: s.update.Name,
		CollisionCount: old.CollisionCount, Conditions: old.Conditions}
	for _, pod := range s.pods {
		if finished(pod) {
			continue
		}
		status.Replicas++
		if ready(pod) {
			status.ReadyReplicas++
		}
		if s.available(pod) {
			status.AvailableReplicas++
		}
		if pod.DeletionTimestamp != nil {
			continue
		}
		if pod.Labels[revisionLabel] == s.current.Name {
			status.CurrentReplicas++
		}
		if pod.Labels[revisionLabel] == s.update.Name {
			status.UpdatedReplicas++
		}
	}
	if status.UpdatedReplicas == status.Replicas && status.ReadyReplicas == status.Replicas && int(status.Replicas) == s.last-s.first {
		status.CurrentRevision, status.CurrentReplicas = status.UpdateRevision, status.UpdatedReplicas
	}
	c := &change{}
	if !apiequality.Semantic.DeepEqual(*old, status) {
		updated := s.set.DeepCopy()
		updated.Status = status
		c.update(s.set, updated)
	}
	return c
}

// available reports whether a pod has been ready for long enough, and stays.
func (s *statefulSet) available(pod *corev1.Pod) bool {
	yes, left := s.podAvailable(pod, seconds(s.set.Spec.MinReadySeconds))
	if left > 0 {
		s.plan.again(left)
	}
	return yes && active(pod)
}
