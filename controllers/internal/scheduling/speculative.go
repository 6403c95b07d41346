package scheduling

import (
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podutil"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// replicaCounts tells speculative pods from those that their owner needs, for one pass.
//
// A pod is speculative while its ReplicaSet or ReplicationController has all its replicas on nodes
// without it, lost nodes included. It is an early replacement or a rebalancing copy, and may be
// discarded in a moment. So it takes free capacity, but preempts nothing. That follows from a count
// and not from a mark, so it ends by itself when the original is evicted or deleted. A pod that a
// drain has asked to evict does not count: its successor would preempt anyway.
type replicaCounts struct {
	world *plan.World
	// placed counts, by owner, the pods that got a node or a nomination in this pass.
	placed map[types.UID]int
	// unplaced is how many replicas of an owner had no node before this pass.
	unplaced func(owner *fsm.Object) int
}

func newReplicaCounts(w *plan.World) *replicaCounts {
	return &replicaCounts{world: w, placed: map[types.UID]int{}, unplaced: plan.Memoize(func(owner *fsm.Object) int { return countUnplaced(w, owner) })}
}

func (c *replicaCounts) addPlaced(pod *corev1.Pod) {
	if ref := plan.ControllerOf(pod); ref != nil {
		c.placed[ref.UID]++
	}
}

func (c *replicaCounts) speculative(pod *corev1.Pod) bool {
	owner := c.world.ControllerIn(res.ReplicaSets, pod)
	if owner == nil {
		owner = c.world.ControllerIn(res.ReplicationControllers, pod)
	}
	return owner != nil && c.placed[types.UID(owner.UID)] >= c.unplaced(owner)
}

// countUnplaced returns the replicas that have no node. For an owner without a surplus it reads no
// pod, and returns all replicas, which is enough for each of its pods.
func countUnplaced(w *plan.World, stored *fsm.Object) int {
	replicas := 0
	owner, _ := plan.Decode[plan.Object](w, stored) // w.Err has the error
	switch owner := owner.(type) {
	case *appsv1.ReplicaSet:
		replicas = int(ptr.Deref(owner.Spec.Replicas, 1))
	case *corev1.ReplicationController:
		replicas = int(ptr.Deref(owner.Spec.Replicas, 1))
	default:
		return 0
	}
	if w.Index().Count(index.OwnedBy(stored.UID), replicas+1) <= replicas {
		return replicas
	}
	for _, pod := range plan.NewOwned[*corev1.Pod](w, res.Pods).By(owner) {
		move := resource.MoveOf(pod)
		drained := move.InFlight() && move.Reason == resource.MoveDrain
		if podutil.Active(pod) && pod.Spec.NodeName != "" && !drained {
			replicas--
		}
	}
	return replicas
}
