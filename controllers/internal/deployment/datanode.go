package deployment

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podcontrol"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
)

// dataNodes is podcontrol.DataNodes. Several replicas are declared to be interchangeable, so they have no record.
func (r *pass) dataNodes(workload plan.Object, replicas int, pods func() []*corev1.Pod) (nodes resource.DataNodes, changed bool) {
	if replicas > 1 {
		return nil, len(resource.DataNodesOf(workload)) > 0
	}
	return podcontrol.DataNodes(r.World, r.plan, workload, pods())
}

// recordDataNode is part of the Deployment's step, so the record exists before any successor does.
func (ro *rollout) recordDataNode() {
	nodes, changed := ro.dataNodes(ro.current, int(ro.desired()), func() (pods []*corev1.Pod) {
		for _, set := range ro.sets {
			pods = append(pods, ro.podsOf.By(set)...)
		}
		return pods
	})
	if changed {
		nodes.WriteTo(ro.updated)
	}
}

// recordOwnDataNode is for a replicator without a Deployment. It returns nil if its record is up to date.
func (r *pass) recordOwnDataNode(set *replicator) *plan.Change {
	if r.ControllerIn(res.Deployments, set.owner) != nil {
		return nil
	}
	nodes, changed := r.dataNodes(set.owner, set.replicas, func() []*corev1.Pod { return r.podsOf.By(set.owner) })
	if !changed {
		return nil
	}
	updated := set.withStatus(set.status.DeepCopy())
	nodes.WriteTo(updated)
	return (&plan.Change{}).Update(set.owner, updated)
}

// endOldFirst stops the old pod of an only replica if the scheduler has found that only this pod keeps its successor
// from their data. The rollout would never end otherwise. endOldFirst reports whether it has planned that.
func (ro *rollout) endOldFirst() bool {
	if ro.desired() != 1 || total(ro.old(), replicas) == 0 {
		return false
	}
	pods := ro.podsOf.By(ro.newSet)
	at := slices.IndexFunc(pods, podutil.AwaitsPredecessor)
	if at < 0 {
		return false
	}
	for _, set := range ro.old() {
		if replicas(set) > 0 {
			ro.setReplicas(set, 0)
		}
	}
	ro.endedFirst = &plan.Event{Source: "deployment-controller", Reason: "StoppingOldPod", Message: fmt.Sprintf(
		"Stopping the old pod first: its successor %s needs the data on the same node, and does not fit beside it", pods[at].Name)}
	return true
}
