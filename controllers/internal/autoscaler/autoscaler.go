package autoscaler

import (
	"fmt"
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
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

// eventSource is the source of events about autoscalers.
const eventSource = "horizontal-pod-autoscaler"

// maxNamedCompetitors is how many autoscalers of one target a condition names.
const maxNamedCompetitors = 5

// autoscaler is one pass over a HorizontalPodAutoscaler.
type autoscaler struct {
	*plan.World
	measurements
	current *autoscalingv2.HorizontalPodAutoscaler // as it is in the view
	updated *autoscalingv2.HorizontalPodAutoscaler // as it will be
	// target is what it scales; if there is none, missing says why.
	target   plan.Object
	kind     *resource.Kind
	missing  error
	replicas int32 // the target's spec.replicas
	// pods are those that the target owns, not those that its selector matches: these may
	// be others' as well.
	pods        []*corev1.Pod
	selector    labels.Selector // of a custom target, which need not own its pods
	competitors []string        // all autoscalers of the same target
	history     *scalingHistory
	warnings    []plan.Event
}

// Controller returns the HorizontalPodAutoscaler controller.
func Controller(c *config.Config, sources Sources) plan.Controller {
	return plan.Controller{
		Name:        "autoscaler",
		Period:      c.AutoscalerPeriod,
		FixedPeriod: true,
		Kinds:       []string{},
		Gather:      sources.gather,
		Plan:        (&controller{}).plan,
	}
}

// controller holds the state of one term.
type controller struct {
	scaling map[historyKey]*scalingHistory
}

// plan scales the target of each autoscaler. The metrics were gathered for this pass, and are never
// written to the log as such.
func (st *controller) plan(w *plan.World) (*plan.Plan, error) {
	all, err := listAutoscalers(w)
	if err != nil {
		return nil, err
	}
	competitors := map[types.UID][]string{}
	for _, a := range all {
		if a.target != nil {
			competitors[a.target.GetUID()] = append(competitors[a.target.GetUID()], a.current.Namespace+"/"+a.current.Name)
		}
	}
	p := &plan.Plan{}
	histories := map[historyKey]*scalingHistory{}
	for _, a := range all {
		if a.target != nil {
			if a.target.GetDeletionTimestamp() != nil {
				continue
			}
			a.competitors = competitors[a.target.GetUID()]
			key := historyKey{a.current.UID, a.target.GetUID()}
			if a.history = st.scaling[key]; a.history == nil {
				a.history = newScalingHistory(w.Now, a.replicas, a.current.Status.LastScaleTime)
			}
			a.history.confirm(a.current.Status.LastScaleTime)
			histories[key] = a.history
		}
		p.Add(a.step())
		for _, r := range a.warnings {
			p.Add(w.WarnBlocked(a.current, r))
		}
	}
	st.scaling = histories
	return p, nil
}

// listAutoscalers finds all autoscalers and what they scale.
func listAutoscalers(w *plan.World) ([]*autoscaler, error) {
	hpas, err := plan.List[*autoscalingv2.HorizontalPodAutoscaler](w, res.Autoscalers, "")
	if err != nil || len(hpas) == 0 {
		return nil, err
	}
	podsOf, setsOf := plan.NewOwned[*corev1.Pod](w, res.Pods), plan.NewOwned[*appsv1.ReplicaSet](w, res.ReplicaSets)
	var all []*autoscaler
	for _, r := range hpas {
		if r.DeletionTimestamp != nil {
			continue
		}
		a := &autoscaler{World: w, measurements: plan.GatheredAs[measurements](w), current: r, updated: r.DeepCopy()}
		if a.missing = a.findTarget(); a.missing == nil && a.selector != nil {
			a.pods = plan.Selected[*corev1.Pod](w, res.Pods, r.Namespace, a.selector)
		} else if a.missing == nil {
			a.pods = slices.Clip(podsOf.By(a.target))
			for _, set := range setsOf.By(a.target) {
				a.pods = append(a.pods, podsOf.By(set)...)
			}
		}
		a.dropReplaced()
		all = append(all, a)
	}
	return all, w.Err
}

// dropReplaced leaves out the pods of unreachable nodes that have a replacement. They have no
// metrics, so they would count against every change, and they still say Ready.
func (a *autoscaler) dropReplaced() {
	surplus := -int(a.replicas)
	for _, pod := range a.pods {
		if podutil.Active(pod) {
			surplus++
		}
	}
	a.pods = slices.DeleteFunc(slices.Clone(a.pods), func(pod *corev1.Pod) bool {
		replaced := surplus > 0 && podutil.Active(pod) && a.Index().IsUnreachable(pod.Spec.NodeName)
		if replaced {
			surplus--
		}
		return replaced
	})
}

func (a *autoscaler) findTarget() error {
	ref := a.current.Spec.ScaleTargetRef
	gv, err := schema.ParseGroupVersion(ref.APIVersion)
	if err != nil {
		return err
	}
	a.kind = a.Decoder.Kinds(a.View).ByGroupKind(gv.WithKind(ref.Kind).GroupKind())
	if a.kind == nil || !a.kind.Namespaced || a.kind.Scale == nil && a.kind.Definition == nil {
		return fmt.Errorf("no matches for kind %q in group %q that can be scaled", ref.Kind, gv.Group)
	}
	stored := a.View.Get(a.kind.Key(a.current.Namespace, ref.Name))
	if stored == nil {
		return fmt.Errorf("%s %q not found", a.kind.GroupResource(), ref.Name)
	}
	obj, err := a.Decoder.Decode(stored)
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
	a.target, a.replicas = obj.(plan.Object), scale.Spec.Replicas
	return nil
}

// step plans the new replica count and the status in one command, so clients see both or neither.
func (a *autoscaler) step() *plan.Change {
	c, s := &plan.Change{}, &a.updated.Status
	s.ObservedGeneration, s.CurrentMetrics = &a.updated.Generation, nil
	size, reason := a.decide()
	if a.missing == nil {
		s.CurrentReplicas, s.DesiredReplicas = a.replicas, size
		if a.replicas > 0 { // Somebody else may have scaled the target up.
			a.setScaledToZero(false)
		}
		if size != a.replicas {
			a.rescale(c, size, reason)
		}
	}
	if !a.unchanged() {
		c.Update(a.current, a.updated)
	}
	return c
}

func (a *autoscaler) rescale(c *plan.Change, size int32, reason string) {
	scaled := a.target.DeepCopyObject().(plan.Object)
	a.kind.Scale.Set(scaled, size)
	plan.BumpGeneration(scaled)
	if a.kind.Definition != nil { // its schema may limit the replicas
		if errs, _ := a.kind.ValidateUpdate(scaled, a.target); len(errs) > 0 {
			a.setUnable("FailedUpdateScale", fmt.Sprintf("the HPA controller was unable to update the target scale: %v", errs.ToAggregate()))
			return
		}
	}
	if def := a.kind.Definition; def != nil && def.Storage == a.kind && scaled.GetObjectKind().GroupVersionKind() == a.kind.GVK {
		scaled = a.kind.Bind(scaled).(plan.Object) // plan.updateManagedFields needs its scale; no conversion follows
	}
	c.IfLive(a.target).Update(a.target, scaled)
	at := a.Timestamp()
	a.updated.Status.LastScaleTime = &at
	a.history.changed(at.Time, size-a.replicas)
	a.setScaledToZero(size == 0)
	a.setAble("SucceededRescale", fmt.Sprintf("the HPA controller was able to update the target scale to %d", size))
	a.RecordEvent(c, a.current, plan.Event{Source: eventSource, Reason: "SuccessfulRescale", Message: fmt.Sprintf("New size: %d; reason: %s", size, reason)})
}

// decide returns the desired replica count, and the reason if it differs from the current one. It
// sets the conditions.
func (a *autoscaler) decide() (size int32, reason string) {
	s := &a.updated.Spec
	least := ptr.Deref(s.MinReplicas, 1)
	if a.missing != nil {
		a.setUnable("FailedGetScale", fmt.Sprintf("the HPA controller was unable to get the target's current scale: %v", a.missing))
		return 0, ""
	}
	a.setAble("SucceededGetScale", "the HPA controller was able to get the target's current scale")
	switch {
	case len(a.competitors) > 1:
		a.setInactive("AmbiguousSelector", fmt.Sprintf("the pods of %s are controlled by multiple HPAs: %s", a.target.GetName(), strings.Join(a.competitors[:min(len(a.competitors), maxNamedCompetitors)], ", ")))
		return a.replicas, ""
	case a.paused():
		a.setCondition(autoscalingv2.ScalingActive, corev1.ConditionFalse, "ScalingDisabled", "scaling is disabled since the replica count of the target is zero")
		return 0, ""
	case a.replicas > s.MaxReplicas:
		return s.MaxReplicas, "Current number of replicas above Spec.MaxReplicas"
	case a.replicas < least:
		return least, "Current number of replicas below Spec.MinReplicas"
	}
	wanted, metric, ok := a.desiredReplicas()
	if !ok {
		return a.replicas, ""
	}
	size = a.limited(a.stabilized(wanted))
	if size > a.replicas {
		return size, metric + " above target"
	}
	return size, "All metrics below target"
}
