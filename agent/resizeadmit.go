package agent

import (
	"fmt"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/agent/internal/podsize"
)

// reservation is what a pod holds of the node, and what its resize waits for.
type reservation struct {
	held, wanted corev1.ResourceList
	refused      bool // the node has rejected the pod, whatever its status says so far
}

func (w *podWorker) reserve(held, wanted corev1.ResourceList) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.reserved.held, w.reserved.wanted = held, wanted
}

// exceeds returns a resource of which the pod wants more, and more than is free.
func (r reservation) exceeds(free corev1.ResourceList) corev1.ResourceName {
	for _, name := range resizable {
		more := r.wanted[name].DeepCopy()
		if more.Sub(r.held[name]); more.Sign() > 0 && more.Cmp(free[name]) > 0 {
			return name
		}
	}
	return ""
}

func (r reservation) subtractFrom(free corev1.ResourceList) {
	for _, name := range resizable {
		left := free[name].DeepCopy()
		left.Sub(r.held[name])
		free[name] = left
	}
}

// admitResize reserves room for a pod's desired size, or says why it cannot. Other pods count with
// what they hold, not with what they want: two deferred resizes would block each other.
func (m *podManager) admitResize(w *podWorker, pod *corev1.Pod, desired podsize.Size) refusal {
	m.mu.Lock()
	defer m.mu.Unlock()
	// After a restart, some have no worker yet. Without the lock, take could admit one that is missing here.
	pods, _ := m.source.snapshot()
	own := reservation{held: podsize.Requests(pod, w.size.allocated, w.size.applied), wanted: podsize.Requests(pod, desired)}
	w.reserve(own.held, own.wanted)
	free := m.machine.allocatable()
	short := func(reason, what string, name corev1.ResourceName) refusal {
		wanted, available := own.wanted[name], free[name].DeepCopy()
		available.Add(own.held[name])
		return refusal{reason, fmt.Sprintf("Node didn't have enough %s: %s, requested: %s, available: %s", what, name, &wanted, &available)}
	}
	own.subtractFrom(free)
	if name := own.exceeds(free); name != "" {
		return short(corev1.PodReasonInfeasible, "capacity", name)
	}
	var ahead []reservation
	for _, other := range pods {
		if other.UID == pod.UID {
			continue
		}
		r := reservationOf(other, m.workers[string(other.UID)])
		r.subtractFrom(free)
		if r.wanted != nil && other.DeletionTimestamp == nil && ptr.Deref(other.Spec.Priority, 0) > ptr.Deref(pod.Spec.Priority, 0) {
			ahead = append(ahead, r)
		}
	}
	if name := own.exceeds(free); name != "" {
		return short(corev1.PodReasonDeferred, "resource", name)
	}
	for _, r := range ahead {
		if r.exceeds(free) == "" && own.exceeds(nil) != "" {
			return refusal{corev1.PodReasonDeferred, "A pod of higher priority is resized first"}
		}
	}
	w.reserve(podsize.Requests(pod, desired, w.size.applied), nil)
	return refusal{}
}

// reservationOf is empty for a pod that has no place on the node. w is its worker, or nil.
func reservationOf(pod *corev1.Pod, w *podWorker) (r reservation) {
	placed := isScheduled(pod)
	if w != nil {
		w.mu.Lock()
		r, placed = w.reserved, (placed || w.placed) && !w.removed.Load()
		w.mu.Unlock()
	}
	if !placed || r.refused || final(&pod.Status) {
		return reservation{}
	}
	// A pod that shrinks keeps its room until its status says so: that is what a restarted agent knows.
	if r.held == nil || podsize.IsReported(pod) {
		r.held = podsize.Larger(r.held, podsize.Requests(pod, podsize.Reported(pod)))
	}
	return r
}
