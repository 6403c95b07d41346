package scheduling

import (
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/scheduler"
)

// Relocator predicts the scheduler's choices for the pods that one pass wants to move.
type Relocator struct {
	volumes *volumeBinder
	state   *scheduler.State
}

// NewRelocator takes time in the number of nodes.
func NewRelocator(w *plan.World, nodes []*corev1.Node) *Relocator {
	volumes := newVolumeBinder(w)
	return &Relocator{volumes, scheduler.NewFromSource(nodes, volumes.filter, schedulerSource(w))}
}

// Relocate is scheduler.State.Relocate with the volume filters. It returns nil for the pods of
// another scheduler.
func (r *Relocator) Relocate(pod *corev1.Pod, accept func(*corev1.Node) bool) (*corev1.Node, error) {
	if name := pod.Spec.SchedulerName; name != "" && name != corev1.DefaultSchedulerName || r.volumes.preFilter(pod) != "" {
		return nil, nil
	}
	return r.state.Relocate(pod, r.volumes.Rand, accept)
}
