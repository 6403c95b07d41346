package controllers

import (
	"iter"
	"maps"
	"slices"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// replication is one pass over Deployments, ReplicaSets and their pods.
type replication struct {
	*world
	plan   *plan
	podsOf owned[*corev1.Pod]
	setsOf owned[*appsv1.ReplicaSet]
}

// replicationController returns the controller of Deployments, ReplicaSets and ReplicationControllers.
func replicationController(c *Config) controller {
	return controller{
		name:    "replication",
		period:  c.ReplicationPeriod,
		kinds:   []string{resDeployments, resReplicaSets, resReplicationControllers, resPods},
		affects: affectsReplication,
		sweeps:  []string{resDeployments, resReplicaSets, resReplicationControllers},
		admits:  true,
		plan:    planReplication,
	}
}

// planReplication makes ReplicaSets for Deployments, and pods for ReplicaSets and
// ReplicationControllers. A Deployment and its ReplicaSets are one chain. The first command
// is the Deployment's whole step. Then come the pods of those ReplicaSets that this step has
// not changed.
func planReplication(w *world) (*plan, error) {
	r := &replication{world: w, plan: &plan{}, podsOf: newOwned[*corev1.Pod](w, resPods), setsOf: newOwned[*appsv1.ReplicaSet](w, resReplicaSets)}
	done := map[types.UID]bool{}
	for d := range each[*appsv1.Deployment](w, r.plan, resDeployments) {
		step, changed := r.deployment(d)
		chain := []*change{step}
		for _, set := range r.setsOf.by(d) {
			if !changed[set.UID] {
				chain = append(chain, r.replicaSet(set)...)
			}
		}
		maps.Copy(done, changed)
		r.plan.add(chain...)
	}
	for set := range each[*appsv1.ReplicaSet](w, r.plan, resReplicaSets) {
		if done[set.UID] {
			r.plan.again(conflictWait) // in case that its adoption is refused
		} else if w.controllerIn(resDeployments, set) == nil {
			r.plan.add(r.replicaSet(set)...)
		}
	}
	for controller := range each[*corev1.ReplicationController](w, r.plan, resReplicationControllers) {
		r.plan.add(r.replicationController(controller)...)
	}
	return r.plan, w.err
}

func affectsReplication(i *impact) {
	addSets := func(stored iter.Seq[*fsm.Object]) {
		for _, set := range decodeAll[*appsv1.ReplicaSet](i.world, stored) {
			if d := i.controllerIn(resDeployments, set); d != nil {
				i.add(d.Key)
			} else {
				i.add(keyOf(set))
			}
		}
	}
	switch i.key.Resource {
	case resPods:
		addSets(i.owners(resReplicaSets))
		i.addAll(i.owners(resReplicationControllers))
	case resReplicaSets:
		addSets(slices.Values([]*fsm.Object{i.Object}))
		i.addAll(i.owners(resDeployments))
	case resDeployments, resReplicationControllers:
		if i.add(i.key); i.Deleted {
			i.addDependents()
		}
	}
}

// ownedBy adds a controller reference.
func ownedBy(obj metav1.Object, owner object) {
	yes := true
	ref := referenceTo(owner)
	ref.Controller, ref.BlockOwnerDeletion = &yes, &yes
	obj.SetOwnerReferences(append(obj.GetOwnerReferences(), ref))
}

func referenceTo(owner object) metav1.OwnerReference {
	ref := metav1.OwnerReference{Name: owner.GetName(), UID: owner.GetUID()}
	if k := resource.ForObject(owner); k != nil {
		ref.APIVersion, ref.Kind = k.GVK.ToAPIVersionAndKind()
	}
	return ref
}

// disowned removes all references to an owner.
func disowned(obj metav1.Object, owner types.UID) {
	var rest []metav1.OwnerReference
	for _, ref := range obj.GetOwnerReferences() {
		if ref.UID != owner {
			rest = append(rest, ref)
		}
	}
	obj.SetOwnerReferences(rest)
}
