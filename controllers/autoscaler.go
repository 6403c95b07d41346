package controllers

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	autoscalingv2 "k8s.io/api/autoscaling/v2"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
)

// scaledBy is the source of events about autoscalers.
const scaledBy = "horizontal-pod-autoscaler"

// rivalsNamed is how many autoscalers of one target a condition names.
const rivalsNamed = 5

// autoscaler is one pass over a HorizontalPodAutoscaler.
type autoscaler struct {
	*world
	measurements
	read *autoscalingv2.HorizontalPodAutoscaler // as it is in the view
	next *autoscalingv2.HorizontalPodAutoscaler // as it will be
	// target is what it scales; if there is none, missing says why.
	target  object
	kind    *resource.Kind
	missing error
	have    int32 // replicas that the target is to have now
	// pods are those that the target owns, not those that its selector matches: these may
	// be others' as well.
	pods     []*corev1.Pod
	selector labels.Selector // of a custom target, which need not own its pods
	rivals   []string        // all autoscalers of the same target
	history  *scalingHistory
	troubles []report
}

// autoscalerController returns the HorizontalPodAutoscaler controller.
func autoscalerController(c *Config, sources metricSources) controller {
	return controller{
		name:   "autoscaler",
		period: c.AutoscalerPeriod,
		steady: true,
		kinds:  []string{},
		gather: sources.gather,
		plan:   (&autoscalerState{}).plan,
	}
}

// autoscalerState is the controller's state during one term.
type autoscalerState struct {
	scaling map[historyKey]*scalingHistory
}

// plan gives the targets of autoscalers as many replicas as their usage asks
// for. The numbers come with the world: agents have measured them for this pass, and they
// are never put into the log as such.
func (st *autoscalerState) plan(w *world) (*plan, error) {
	all, err := w.autoscalers()
	if err != nil {
		return nil, err
	}
	rivals := map[types.UID][]string{}
	for _, a := range all {
		if a.target != nil {
			rivals[a.target.GetUID()] = append(rivals[a.target.GetUID()], a.read.Namespace+"/"+a.read.Name)
		}
	}
	p := &plan{}
	histories := map[historyKey]*scalingHistory{}
	for _, a := range all {
		if a.target != nil {
			if a.target.GetDeletionTimestamp() != nil {
				continue
			}
			a.rivals = rivals[a.target.GetUID()]
			key := historyKey{a.read.UID, a.target.GetUID()}
			if a.history = st.scaling[key]; a.history == nil {
				a.history = newScalingHistory(w.now, a.have, a.read.Status.LastScaleTime)
			}
			a.history.confirm(a.read.Status.LastScaleTime)
			histories[key] = a.history
		}
		p.add(a.step())
		for _, r := range a.troubles {
			p.add(w.trouble(a.read, r))
		}
	}
	st.scaling = histories
	return p, nil
}

// autoscalers finds all autoscalers and what they scale.
func (w *world) autoscalers() ([]*autoscaler, error) {
	read, err := list[*autoscalingv2.HorizontalPodAutoscaler](w, resAutoscalers, "")
	if err != nil || len(read) == 0 {
		return nil, err
	}
	podsOf, setsOf := newOwned[*corev1.Pod](w, resPods), newOwned[*appsv1.ReplicaSet](w, resReplicaSets)
	var all []*autoscaler
	for _, r := range read {
		if r.DeletionTimestamp != nil {
			continue
		}
		a := &autoscaler{world: w, measurements: gatheredAs[measurements](w), read: r, next: r.DeepCopy()}
		if a.missing = a.findTarget(); a.missing == nil && a.selector != nil {
			a.pods = selected[*corev1.Pod](w, resPods, r.Namespace, a.selector)
		} else if a.missing == nil {
			a.pods = slices.Clip(podsOf.by(a.target))
			for _, set := range setsOf.by(a.target) {
				a.pods = append(a.pods, podsOf.by(set)...)
			}
		}
		all = append(all, a)
	}
	return all, w.err
}

func (a *autoscaler) findTarget() error {
	ref := a.read.Spec.ScaleTargetRef
	gv, err := schema.ParseGroupVersion(ref.APIVersion)
	if err != nil {
		return err
	}
	a.kind = a.decoder.Kinds(a.view).ByGroupKind(gv.WithKind(ref.Kind).GroupKind())
	if a.kind == nil || !a.kind.Namespaced || a.kind.Scale == nil && a.kind.Definition == nil {
		return fmt.Errorf("no matches for kind %q in group %q that can be scaled", ref.Kind, gv.Group)
	}
	stored := a.view.Get(a.kind.Key(a.read.Namespace, ref.Name))
	if stored == nil {
		return fmt.Errorf("%s %q not found", a.kind.GroupResource(), ref.Name)
	}
	obj, err := a.decoder.Decode(stored)
	if err != nil {
		return err
	}
	if a.kind = a.kind.ScaledAs(obj); a.kind == nil {
		return fmt.Errorf("%s has no scale subresource in the version that it is stored in", stored.Key)
	}
	scale, err := a.kind.Scale.Get(obj)
	if err != nil {
		return err
	}
	if a.kind.Definition != nil && scale.Status.Selector != "" {
		if a.selector, err = labels.Parse(scale.Status.Selector); err != nil {
			return fmt.Errorf("selector of %s: %w", stored.Key, err)
		}
	}
	a.target, a.have = obj.(object), scale.Spec.Replicas
	return nil
}

// step plans the new number of replicas and the status in one command: whoever sees one
// sees the other.
func (a *autoscaler) step() *change {
	c, s := &change{}, &a.next.Status
	s.ObservedGeneration, s.CurrentMetrics = &a.next.Generation, nil
	size, reason := a.decide()
	if a.missing == nil {
		s.CurrentReplicas, s.DesiredReplicas = a.have, size
		if size != a.have {
			a.rescale(c, size, reason)
		}
	}
	if !a.unchanged() {
		c.update(a.read, a.next)
	}
	return c
}

func (a *autoscaler) rescale(c *change, size int32, reason string) {
	scaled := a.target.DeepCopyObject().(object)
	a.kind.Scale.Set(scaled, size)
	touch(scaled)
	if a.kind.Definition != nil { // its schema may limit the replicas
		if errs, _ := a.kind.ValidateUpdate(scaled, a.target); len(errs) > 0 {
			a.unable("FailedUpdateScale", fmt.Sprintf("the HPA controller was unable to update the target scale: %v", errs.ToAggregate()))
			return
		}
	}
	if def := a.kind.Definition; def != nil && def.Storage == a.kind && scaled.GetObjectKind().GroupVersionKind() == a.kind.GVK {
		scaled = a.kind.Bind(scaled).(object) // takeOwnership needs its scale; no conversion follows
	}
	c.live(a.target).update(a.target, scaled)
	at := a.stamp()
	a.next.Status.LastScaleTime = &at
	a.history.changed(at.Time, size-a.have)
	a.able("SucceededRescale", fmt.Sprintf("the HPA controller was able to update the target scale to %d", size))
	a.tell(c, a.read, report{source: scaledBy, reason: "SuccessfulRescale", message: fmt.Sprintf("New size: %d; reason: %s", size, reason)})
}

// decide returns how many replicas the target should have, and why, if that is another
// number than now. The conditions tell more.
func (a *autoscaler) decide() (size int32, reason string) {
	s := &a.next.Spec
	least := ptr.Deref(s.MinReplicas, 1)
	if a.missing != nil {
		a.unable("FailedGetScale", fmt.Sprintf("the HPA controller was unable to get the target's current scale: %v", a.missing))
		return 0, ""
	}
	a.able("SucceededGetScale", "the HPA controller was able to get the target's current scale")
	switch {
	case len(a.rivals) > 1:
		a.inactive("AmbiguousSelector", fmt.Sprintf("the pods of %s are controlled by multiple HPAs: %s", a.target.GetName(), strings.Join(a.rivals[:min(len(a.rivals), rivalsNamed)], ", ")))
		return a.have, ""
	case a.have == 0:
		a.set(autoscalingv2.ScalingActive, corev1.ConditionFalse, "ScalingDisabled", "scaling is disabled since the replica count of the target is zero")
		return 0, ""
	case a.have > s.MaxReplicas:
		return s.MaxReplicas, "Current number of replicas above Spec.MaxReplicas"
	case a.have < least:
		return least, "Current number of replicas below Spec.MinReplicas"
	}
	wanted, metric, ok := a.wanted()
	if !ok {
		return a.have, ""
	}
	size = a.bounded(a.stabilized(wanted))
	if size > a.have {
		return size, metric + " above target"
	}
	return size, "All metrics below target"
}

// gatherUsage asks the agents of those nodes that have pods of autoscalers. What a node
// does not answer is missing, and the planner is careful then.
func (s metricSources) gatherUsage(ctx context.Context, w *world) map[string]*wire.Usage {
	all, err := w.at(s.Index.Current()).autoscalers()
	if err != nil || s.Usage == nil {
		return nil // the planner finds the same error
	}
	nodes, seen := map[string]bool{}, map[types.UID]bool{}
	for _, a := range all {
		if a.target == nil || seen[a.target.GetUID()] {
			continue
		}
		seen[a.target.GetUID()] = true
		for _, pod := range a.pods {
			if pod.Status.Phase == corev1.PodRunning {
				nodes[pod.Spec.NodeName] = true
			}
		}
	}
	if len(nodes) == 0 {
		return nil
	}
	usage, err := s.Usage(ctx, slices.Sorted(maps.Keys(nodes)))
	if err != nil && ctx.Err() == nil {
		s.Logger.Debug("resource metrics of some nodes are unavailable", "error", err)
	}
	return usage
}
