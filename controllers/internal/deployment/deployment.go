package deployment

import (
	"fmt"
	"sort"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/intstr"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/ingress/trial"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podcontrol"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
)

// rollout is one step of one Deployment. It works on copies. At the end, change
// compares them with what was read, and makes one command of all differences. That
// command also names every ReplicaSet that was looked at: if one of them has changed
// meanwhile, the whole step is rejected.
type rollout struct {
	*pass
	current *appsv1.Deployment // as it is in the view
	updated *appsv1.Deployment // as it will be
	// sets are the ReplicaSets of the view, oldest first, in working copies.
	sets   []*appsv1.ReplicaSet
	stored map[types.UID]*appsv1.ReplicaSet // the versions read
	// created and removed are the ReplicaSets that the step adds and deletes.
	created *appsv1.ReplicaSet
	removed map[types.UID]bool
	denial  error // why there is no new one
	counted map[types.UID]counts
	newSet  *appsv1.ReplicaSet // the set with the Deployment's template, if any
	// endedFirst says why the step stops an old pod before the new one is available, or is nil.
	endedFirst *plan.Event
	// holding says that newSet is the good revision, which stands in for a failed template.
	holding bool
	// notAccepting counts the available new pods that do not accept connections yet.
	notAccepting int32
	// tried are the ready pods whose trial goes on, and trialEvents say how it has begun or ended.
	tried       []*corev1.Pod
	trialEvents []plan.Event
}

// deployment plans the next step of a Deployment. It returns the change and
// which ReplicaSets it touches.
func (r *pass) deployment(d *appsv1.Deployment) (*plan.Change, map[types.UID]bool) {
	selector, err := podcontrol.Selector(d.Spec.Selector)
	if err != nil {
		r.plan.AddProblem(plan.ObjectError(d, err))
		return &plan.Change{}, nil
	}
	if c, touched := r.claimSets(d, selector); len(touched) > 0 {
		return c, touched
	}
	ro := &rollout{pass: r, current: d, updated: d.DeepCopy(), stored: map[types.UID]*appsv1.ReplicaSet{},
		removed: map[types.UID]bool{}, counted: map[types.UID]counts{}}
	for _, set := range r.setsOf.By(d) {
		ro.stored[set.UID] = set
		ro.sets = append(ro.sets, set.DeepCopy())
	}
	sort.SliceStable(ro.sets, func(i, j int) bool { return older(ro.sets[i], ro.sets[j]) })
	ro.newSet = ro.findNewSet()
	for _, set := range ro.sets {
		ro.counted[set.UID] = ro.countSet(set)
	}
	var rolledBack *plan.Event
	if d.DeletionTimestamp != nil {
		ro.ensureNewSet(false)
		ro.syncStatus(false)
	} else {
		ro.recordDataNode()
		rolledBack = ro.syncWithRollback()
	}
	if ro.denial != nil {
		r.plan.Add(podcontrol.FailedCreate(r.World, d, "deployment-controller", ro.denial))
	}
	c, touched := ro.change()
	for _, e := range ro.trialEvents {
		r.RecordEvent(c, d, e)
	}
	if rolledBack != nil {
		r.RecordEvent(c, d, *rolledBack)
	}
	if ro.endedFirst != nil {
		r.RecordEvent(c, d, *ro.endedFirst)
	}
	return c, touched
}

// claimSets adopts ReplicaSets that match and have no controller, and releases
// those that no longer match.
func (r *pass) claimSets(d *appsv1.Deployment, selector labels.Selector) (*plan.Change, map[types.UID]bool) {
	c, touched := &plan.Change{}, map[types.UID]bool{}
	if d.DeletionTimestamp != nil {
		return c, touched
	}
	c.IfLive(d)
	for _, set := range r.setsOf.By(d) {
		if set.DeletionTimestamp == nil && !selector.Matches(labels.Set(set.Labels)) {
			released := set.DeepCopy()
			plan.RemoveOwner(released, d.UID)
			c.Update(set, released)
			touched[set.UID] = true
		}
	}
	for _, set := range r.setsOf.Orphans(d, selector) {
		if set.DeletionTimestamp == nil && selector.Matches(labels.Set(set.Labels)) {
			adopted := set.DeepCopy()
			plan.SetController(adopted, d)
			c.Update(set, adopted)
			touched[set.UID] = true
		}
	}
	return c, touched
}

// sync decides the step of a Deployment that is not being deleted.
func (ro *rollout) sync() {
	ro.markPaused()
	if ro.updated.Spec.Paused {
		ro.ensureNewSet(false)
		ro.scale()
		ro.pruneHistory()
		ro.syncStatus(false)
		return
	}
	if ro.scaling() {
		ro.ensureNewSet(false)
		ro.scale()
		ro.syncStatus(false)
		return
	}
	if ro.updated.Spec.Strategy.Type == appsv1.RecreateDeploymentStrategyType {
		ro.recreate()
	} else {
		ro.rollingUpdate()
	}
	if ro.complete(&ro.updated.Status) {
		ro.pruneHistory()
	}
	ro.syncStatus(ro.denial == nil)
}

// change returns what the step changed.
func (ro *rollout) change() (*plan.Change, map[types.UID]bool) {
	c, touched := &plan.Change{}, map[types.UID]bool{}
	if ro.created != nil {
		c.IfNamespaceActive(ro.updated.Namespace).Create(ro.created)
		touched[ro.created.UID] = true
		ro.recordScaled(c, ro.created, 0)
	}
	for _, set := range ro.sets {
		stored := ro.stored[set.UID]
		switch {
		case ro.removed[set.UID]:
			c.Delete(stored, ro.Now)
		case plan.SameBytes(&stored.Status, &set.Status) && plan.SameBytes(stored, set): // the status is small
			c.IfUnchanged(stored)
			continue
		default:
			if !plan.SameBytes(&stored.Spec, &set.Spec) {
				plan.BumpGeneration(set)
			}
			c.Update(stored, set)
			ro.recordScaled(c, set, replicas(stored))
		}
		touched[set.UID] = true
	}
	switch {
	case !plan.SameBytes(&ro.current.Status, &ro.updated.Status), !plan.SameBytes(ro.current, ro.updated):
		c.Update(ro.current, ro.updated)
	case ro.current.DeletionTimestamp == nil:
		c.IfLive(ro.current)
	}
	return c, touched
}

// recordScaled records an event: the ReplicaSet gets another size.
func (ro *rollout) recordScaled(c *plan.Change, set *appsv1.ReplicaSet, before int32) {
	after, direction := replicas(set), "up"
	if after == before {
		return
	}
	if after < before {
		direction = "down"
	}
	ro.RecordEvent(c, ro.current, plan.Event{Source: "deployment-controller", Reason: "ScalingReplicaSet",
		Message: fmt.Sprintf("Scaled %s replica set %s from %d to %d", direction, set.Name, before, after)})
}

// countSet counts the active pods that a ReplicaSet owns. An old set's pods are available by its
// own minReadySeconds: a Deployment that now asks for more must not treat them as unhealthy, and
// delete them first.
func (ro *rollout) countSet(set *appsv1.ReplicaSet) counts {
	minReady := set.Spec.MinReadySeconds
	if set == ro.newSet {
		minReady = ro.updated.Spec.MinReadySeconds
	}
	var pods []*corev1.Pod
	for _, pod := range ro.podsOf.By(set) {
		if podutil.Active(pod) {
			pods = append(pods, pod)
		}
	}
	pods, _ = ro.splitLost(int(replicas(set)), pods)
	if trialOf(set).State == trial.Running {
		return counts{active: int32(len(pods))}
	}
	return ro.count(pods, minReady)
}

// all lists every ReplicaSet that will be there after the step.
func (ro *rollout) all() []*appsv1.ReplicaSet {
	var all []*appsv1.ReplicaSet
	for _, set := range ro.sets {
		if !ro.removed[set.UID] {
			all = append(all, set)
		}
	}
	if ro.created != nil {
		all = append(all, ro.created)
	}
	return all
}

// old lists the ReplicaSets of other templates, oldest first.
func (ro *rollout) old() []*appsv1.ReplicaSet {
	var old []*appsv1.ReplicaSet
	for _, set := range ro.all() {
		if set != ro.newSet {
			old = append(old, set)
		}
	}
	return old
}

// desired is spec.replicas of the Deployment.
func (ro *rollout) desired() int32 { return ptr.Deref(ro.updated.Spec.Replicas, 1) }

func replicas(set *appsv1.ReplicaSet) int32 { return ptr.Deref(set.Spec.Replicas, 1) }

// present is how many pods a ReplicaSet has or is about to have.
func (ro *rollout) present(set *appsv1.ReplicaSet) int32 {
	return max(replicas(set), ro.counted[set.UID].active)
}

// available is how many of its pods are available and will stay. Pods beyond its replicas
// do not count: they are about to be deleted.
func (ro *rollout) available(set *appsv1.ReplicaSet) int32 {
	return min(replicas(set), ro.counted[set.UID].available)
}

func total(sets []*appsv1.ReplicaSet, of func(*appsv1.ReplicaSet) int32) int32 {
	sum := int32(0)
	for _, set := range sets {
		sum += of(set)
	}
	return sum
}

// rolloutLimits returns maxSurge and maxUnavailable as numbers of pods. Percentages are rounded up
// for the first and down for the second. If both were zero the rollout could not move, so one pod
// may be unavailable then.
func rolloutLimits(d *appsv1.Deployment) (surge, unavailable int32) {
	rolling := d.Spec.Strategy.RollingUpdate
	if d.Spec.Strategy.Type == appsv1.RecreateDeploymentStrategyType {
		return 0, 0
	}
	wanted := ptr.Deref(d.Spec.Replicas, 1)
	quarter := intstr.FromString("25%")
	surgeText, unavailableText := quarter, quarter
	if rolling != nil {
		surgeText, unavailableText = ptr.Deref(rolling.MaxSurge, quarter), ptr.Deref(rolling.MaxUnavailable, quarter)
	}
	surge, unavailable = podcontrol.ScaledValue(surgeText, wanted, true), podcontrol.ScaledValue(unavailableText, wanted, false)
	if surge == 0 && unavailable == 0 {
		unavailable = 1
	}
	return surge, min(unavailable, wanted)
}

// older orders by creation, then by name.
func older(a, b *appsv1.ReplicaSet) bool {
	if a.CreationTimestamp.Equal(&b.CreationTimestamp) {
		return a.Name < b.Name
	}
	return a.CreationTimestamp.Before(&b.CreationTimestamp)
}
