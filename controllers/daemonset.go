package controllers

import (
	"maps"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/utils/ptr"
)

const daemonsBy = "daemonset-controller" // the source of its events

// daemons is one pass over DaemonSets.
type daemons struct {
	*world
	plan      *plan
	podsOf    owned[*corev1.Pod]
	revisions *revisions
}

// daemonSetController returns the DaemonSet controller.
func daemonSetController(c *Config) controller {
	return controller{
		name:    "daemon sets",
		period:  c.ReplicationPeriod,
		kinds:   []string{resDaemonSets, resControllerRevisions, resPods, resNodes},
		affects: affectsDaemonSets,
		sweeps:  []string{resDaemonSets},
		admits:  true,
		plan:    planDaemonSets,
	}
}

// planDaemonSets keeps a pod of each DaemonSet on each node that is fit for it.
func planDaemonSets(w *world) (*plan, error) {
	d := &daemons{world: w, plan: &plan{}, podsOf: newOwned[*corev1.Pod](w, resPods), revisions: w.revisions()}
	for set := range each[*appsv1.DaemonSet](w, d.plan, resDaemonSets) {
		d.plan.add(d.daemonSet(set)...)
	}
	return d.plan, w.err
}

func affectsDaemonSets(i *impact) {
	switch i.key.Resource {
	case resDaemonSets:
		i.add(i.key)
	case resPods, resControllerRevisions:
		i.addAll(i.owners(resDaemonSets))
	case resNodes:
		n := versions[*corev1.Node](i)
		if len(n) < 2 || i.Object.Deleting || !maps.Equal(n[0].Labels, n[1].Labels) ||
			!apiequality.Semantic.DeepEqual(n[0].Spec.Taints, n[1].Spec.Taints) {
			i.addAll(i.view.List(resDaemonSets, ""))
		}
	}
}

// daemonSet is one pass over one DaemonSet.
type daemonSet struct {
	*daemons
	set      *appsv1.DaemonSet
	selector labels.Selector
	revision *appsv1.ControllerRevision // of the present template
	places   []*place

	needy   []*place      // they get a pod
	doomed  []*corev1.Pod // they are deleted, whatever becomes of others
	retired []*corev1.Pod // they are deleted because enough others serve
	serving []*corev1.Pod // the others
}

func (d *daemons) daemonSet(set *appsv1.DaemonSet) []*change {
	selector, err := podSelector(set.Spec.Selector)
	if err != nil {
		d.plan.problem(describe(set, err))
		return []*change{d.failedCreate(set, daemonsBy, err)}
	}
	if set.DeletionTimestamp != nil || !d.live(set.Namespace) {
		return nil
	}
	if claims := claim(set, selector, d.podsOf.by(set), d.podsOf.orphans(set, selector)); len(claims) > 0 {
		return claims // the next pass counts the pods that are owned then
	}
	revision, changes := d.revisions.newest(set, &set.Spec.Template, selector)
	if revision == nil {
		return changes // the next pass makes pods of it
	}
	s := &daemonSet{daemons: d, set: set, selector: selector, revision: revision}
	s.survey()
	for _, p := range s.places {
		s.settle(p)
	}
	s.roll()
	changes = append(s.deletions(), s.creations()...)
	changes = append(changes, d.revisions.trim(set, ptr.Deref(set.Spec.RevisionHistoryLimit, 10), s.uses))
	return append(changes, s.status())
}

// uses reports whether the revision is the present one, or a pod is of it.
func (s *daemonSet) uses(revision *appsv1.ControllerRevision) bool {
	return revision == s.revision || slices.ContainsFunc(s.podsOf.by(s.set), func(pod *corev1.Pod) bool {
		return pod.Labels[revisionLabel] == revision.Labels[revisionLabel]
	})
}

func (s *daemonSet) deletions() []*change {
	var changes []*change
	for batch := range slices.Chunk(s.doomed[:min(len(s.doomed), podBurst)], podBatch) {
		changes = append(changes, s.deletion(batch))
	}
	if retired := s.retired[:min(len(s.retired), podBatch)]; len(retired) > 0 {
		c := s.deletion(retired)
		for _, pod := range s.serving {
			c.exists(pod) // an earlier proposal may have deleted it meanwhile
		}
		changes = append(changes, c)
	}
	return changes
}

func (s *daemonSet) deletion(pods []*corev1.Pod) *change {
	c := (&change{}).same(s.set)
	var deleted []string
	for _, pod := range pods {
		c.delete(pod, s.now)
		deleted = append(deleted, "Deleted pod: "+pod.Name)
	}
	s.tellEach(c, s.set, report{source: daemonsBy, reason: "SuccessfulDelete"}, deleted)
	return c
}

func (s *daemonSet) creations() []*change {
	var changes []*change
	taken := map[string]bool{}
	for batch := range slices.Chunk(s.needy[:min(len(s.needy), podBurst)], podBatch) {
		c := (&change{}).namespace(s.set.Namespace).live(s.set)
		var created []string
		for _, p := range batch {
			pod, err := s.newDaemon(p.node, taken)
			if isDenial(err) { // those before it fit
				s.tellEach(c, s.set, report{source: daemonsBy, reason: "SuccessfulCreate"}, created)
				return append(changes, c, s.failedCreate(s.set, daemonsBy, err))
			}
			if err != nil {
				s.plan.problem(describe(s.set, err))
				return append(changes, s.failedCreate(s.set, daemonsBy, err))
			}
			c.exists(p.node).createPod(pod, s.selector)
			created = append(created, "Created pod: "+pod.Name)
		}
		s.tellEach(c, s.set, report{source: daemonsBy, reason: "SuccessfulCreate"}, created)
		changes = append(changes, c)
	}
	return changes
}

// newDaemon makes a pod for a node. It is pinned to the node by its affinity, and the
// scheduler binds it. So one place alone decides whether a node has room for a pod, and its
// events say why a pod has to wait.
func (s *daemonSet) newDaemon(node *corev1.Node, taken map[string]bool) (*corev1.Pod, error) {
	names, err := nameSource(s.set, node.Name)
	if err != nil {
		return nil, err
	}
	template := s.template()
	template.Labels = withLabel(template.Labels, revisionLabel, s.revision.Labels[revisionLabel])
	pin(&template.Spec, node.Name)
	return s.newPod(s.set, s.selector, template, s.freePodName(names, s.set.Namespace, s.set.Name+"-", taken))
}

// status plans the status; the change is empty if it is the same.
func (s *daemonSet) status() *change {
	status := appsv1.DaemonSetStatus{ObservedGeneration: s.set.Generation,
		CollisionCount: s.set.Status.CollisionCount, Conditions: s.set.Status.Conditions}
	for _, p := range s.places {
		pod := p.oldest()
		switch {
		case !p.wanted && pod != nil:
			status.NumberMisscheduled++
		case p.wanted:
			status.DesiredNumberScheduled++
		}
		if !p.wanted || pod == nil {
			continue
		}
		status.CurrentNumberScheduled++
		if pod == p.fresh {
			status.UpdatedNumberScheduled++
		}
		if ready(pod) {
			status.NumberReady++
		}
		if s.available(pod) {
			status.NumberAvailable++
		}
	}
	status.NumberUnavailable = status.DesiredNumberScheduled - status.NumberAvailable
	c := &change{}
	if !apiequality.Semantic.DeepEqual(s.set.Status, status) {
		updated := s.set.DeepCopy()
		updated.Status = status
		c.update(s.set, updated)
	}
	return c
}
