// Package deployment reconciles Deployments, ReplicaSets and ReplicationControllers. They are one
// controller, so that a rollout step and the pods that follow from it are planned from one view.
//
// A ReplicaSet has more pods than replicas in two cases: it replaces the pods of a lost node without
// deleting them (lostnode.go), and it starts a new pod before it gives up one that moves (move.go).
// resource.Ties says which pods allow that, and surplus.go chooses the pods that go afterwards.
//
// A rollout behind a site also goes by what the ingress proxies report (proxies.go, trial.go).
package deployment

import (
	"iter"
	"maps"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/nodeutil"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// pass is one pass over Deployments, ReplicaSets and their pods.
type pass struct {
	*plan.World
	plan   *plan.Plan
	podsOf plan.Owned[*corev1.Pod]
	setsOf plan.Owned[*appsv1.ReplicaSet]
}

// Controller returns the controller of Deployments, ReplicaSets and ReplicationControllers. proxies may be nil.
func Controller(c *config.Config, proxies Proxies) plan.Controller {
	controller := plan.Controller{
		Name:                   "replication",
		Period:                 c.ReplicationPeriod,
		Kinds:                  []string{res.Deployments, res.ReplicaSets, res.ReplicationControllers, res.Pods, res.Nodes},
		Affects:                affects,
		Sweeps:                 []string{res.Deployments, res.ReplicaSets, res.ReplicationControllers},
		RetryOnAdmissionChange: true,
		Plan:                   Plan,
	}
	return withProxies(controller, proxies)
}

// Plan makes ReplicaSets for Deployments, and pods for ReplicaSets and
// ReplicationControllers. A Deployment and its ReplicaSets are one chain. The first command
// is the Deployment's whole step. Then come the pods of those ReplicaSets that this step has
// not changed. While admission denies a write of one of them, the others do not wait for it.
func Plan(w *plan.World) (*plan.Plan, error) {
	r := &pass{World: w, plan: &plan.Plan{}, podsOf: plan.NewOwned[*corev1.Pod](w, res.Pods), setsOf: plan.NewOwned[*appsv1.ReplicaSet](w, res.ReplicaSets)}
	done := map[types.UID]bool{}
	for d := range plan.Each[*appsv1.Deployment](w, r.plan, res.Deployments) {
		step, changed := r.deployment(d)
		chains := [][]*plan.Change{{step}}
		if slices.ContainsFunc(step.Ops, func(op fsm.Op) bool { return w.Denials[op.Key] != nil }) {
			changed = nil // the ReplicaSets stay as they are
		}
		sets := r.setsOf.By(d)
		apart := w.Denied(d) != nil || slices.ContainsFunc(sets, func(set *appsv1.ReplicaSet) bool { return w.Denied(set) != nil })
		for _, set := range sets {
			switch {
			case changed[set.UID]:
			case apart:
				chains = append(chains, r.replicaSet(set))
			default:
				chains[0] = append(chains[0], r.replicaSet(set)...)
			}
		}
		maps.Copy(done, changed)
		for _, chain := range chains {
			r.plan.Add(chain...)
		}
	}
	for set := range plan.Each[*appsv1.ReplicaSet](w, r.plan, res.ReplicaSets) {
		if done[set.UID] {
			r.plan.RequeueAfter(plan.ConflictWait) // in case that its adoption is rejected
		} else if w.ControllerIn(res.Deployments, set) == nil {
			r.plan.Add(r.replicaSet(set)...)
		}
	}
	for controller := range plan.Each[*corev1.ReplicationController](w, r.plan, res.ReplicationControllers) {
		r.plan.Add(r.replicationController(controller)...)
	}
	return r.plan, w.Err
}

func affects(i *plan.Impact) {
	addSets := func(stored iter.Seq[*fsm.Object]) {
		for _, set := range plan.DecodeAll[*appsv1.ReplicaSet](i.World, stored) {
			if d := i.ControllerIn(res.Deployments, set); d != nil {
				i.Add(d.Key)
			} else {
				i.Add(plan.KeyOf(set))
			}
		}
	}
	switch i.Key.Resource {
	case res.Pods:
		addSets(i.Owners(res.ReplicaSets))
		i.AddAll(i.Owners(res.ReplicationControllers))
	case res.Nodes:
		if nodes := plan.Versions[*corev1.Node](i); nodeutil.VerdictChanged(nodes) || uncordoned(nodes) || sharingChanged(nodes) {
			for _, pod := range plan.Find[*corev1.Pod](i.World, index.OnNode(i.Key.Name)) {
				addSets(slices.Values([]*fsm.Object{i.ControllerIn(res.ReplicaSets, pod)}))
				if controller := i.ControllerIn(res.ReplicationControllers, pod); controller != nil {
					i.Add(controller.Key)
				}
			}
		}
	case res.ReplicaSets:
		addSets(slices.Values([]*fsm.Object{i.Object}))
		i.AddAll(i.Owners(res.Deployments))
	case res.Deployments, res.ReplicationControllers:
		i.Add(i.Key)
		if i.Deleted {
			i.AddDependents()
		}
	}
}
