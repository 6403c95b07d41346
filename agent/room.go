package agent

import (
	"context"
	"fmt"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"
	podresource "k8s.io/component-helpers/resource"

	"github.com/shepherd-project/shepherd/agent/internal/podsize"
)

// refusal is why the machine does not take a pod; the zero value: it does.
type refusal struct{ reason, text string }

// hasNoRoom says whether the machine refuses a new pod, before anything of it runs. The
// scheduler asks the same of most pods, but whoever creates one may name its node. One that
// requests more than there is would keep everybody else's pods away, and be the last one that
// is evicted. One that wants a port of the node that another pod has would take it away.
func (w *podWorker) hasNoRoom(ctx context.Context, pod *corev1.Pod) bool {
	w.mu.Lock()
	unchecked := !w.placed && (!isScheduled(pod) || pod.Status.StartTime == nil)
	w.mu.Unlock()
	// One that an earlier agent has started, but not reported, was checked then, unless it has grown since.
	if w.refused.reason == "" && unchecked && (mayBeResized(pod) || w.status(ctx) == nil) {
		if w.refused = w.m.take(w, pod); w.refused.reason != "" {
			w.m.events.event(pod, "", corev1.EventTypeWarning, w.refused.reason, "%s", w.refused.text)
		}
	}
	if w.refused.reason == "" {
		return false
	}
	w.failReason, w.failText = w.refused.reason, "Pod was rejected: "+w.refused.text
	return true
}

func refuse(reason, missing string) refusal {
	return refusal{reason, fmt.Sprintf("Node didn't have %s; omit spec.nodeName to let the scheduler choose a node", missing)}
}

// isScheduled: the scheduler says so when it binds a pod, and the agent in each report.
func isScheduled(pod *corev1.Pod) bool {
	return slices.ContainsFunc(pod.Status.Conditions, func(c corev1.PodCondition) bool {
		return c.Type == corev1.PodScheduled && c.Status == corev1.ConditionTrue
	})
}

// take gives the pod its place beside the others, or says why there is none. It is serialized with
// admitResize, so of a new pod and a resize that want the same room, the first one gets it.
func (m *podManager) take(w *podWorker, pod *corev1.Pod) refusal {
	m.mu.Lock()
	defer m.mu.Unlock()
	wanted := podresource.PodRequests(pod, podresource.PodResourcesOptions{})
	refused := m.checkRoomLocked(w, pod, wanted)
	w.mu.Lock()
	defer w.mu.Unlock()
	w.placed, w.reserved = refused.reason == "", reservation{held: wanted, refused: refused.reason != ""}
	return refused
}

// mayBeResized is true after any change of the spec, and while the status has another size.
func mayBeResized(pod *corev1.Pod) bool {
	return pod.Generation > 1 || !podsize.Reported(pod).Equal(podsize.Desired(pod))
}

// checkRoomLocked counts the other pods with what they hold, not with what a resize wants. It trusts
// the scheduler, unless this pod or another one may have grown since it was bound.
func (m *podManager) checkRoomLocked(w *podWorker, pod *corev1.Pod, wanted corev1.ResourceList) refusal {
	others := m.neighborsLocked(w, pod)
	trusted := isScheduled(pod) && !mayBeResized(pod)
	if trusted && !slices.ContainsFunc(slices.Collect(maps.Values(others)), mayBeResized) {
		return refusal{}
	}
	taken := wanted.DeepCopy()
	ports, contested := newPortSet(hostPorts(pod)), false
	for uid, p := range others {
		held := reservationOf(p, m.workers[string(uid)]).held
		for name, more := range held {
			sum := taken[name]
			sum.Add(more)
			taken[name] = sum
		}
		contested = contested || held != nil && slices.ContainsFunc(hostPorts(p), ports.has)
	}
	allocatable := m.machine.allocatable()
	for name, asked := range wanted {
		room, known := allocatable[name]
		sum := taken[name]
		switch {
		case !known && !podsize.IsHugePages(name), asked.IsZero(), sum.Cmp(room) <= 0:
		case !isScheduled(pod):
			return refuse("OutOf"+string(name), "enough resource: "+string(name))
		case !trusted || slices.Contains(resizable, name):
			return refusal{"OutOf" + string(name), fmt.Sprintf("Node didn't have enough resource: %s; this pod or another one was resized while it was being bound. Create it again", name)}
		}
	}
	if contested && !trusted {
		return refuse("NodePorts", "free ports for the requested pod ports")
	}
	return refusal{}
}

// neighborsLocked returns the pods that a new one competes with.
func (m *podManager) neighborsLocked(w *podWorker, pod *corev1.Pod) map[types.UID]*corev1.Pod {
	listed, _ := m.source.snapshot() // after a restart, some have no worker yet
	all := map[types.UID]*corev1.Pod{}
	maps.Copy(all, listed)
	for uid, other := range m.workers {
		other.mu.Lock()
		p, placed := other.pod, other.placed
		other.mu.Unlock()
		switch {
		case p == nil:
		case isScheduled(pod) && !placed && mayBeResized(p) && p.Status.StartTime == nil && !podsize.IsReported(p):
			delete(all, types.UID(uid)) // its own check is still to come, and will count this pod
		case !isScheduled(pod): // the scheduler has given away the room of a force-deleted pod
			all[types.UID(uid)] = p
		}
	}
	delete(all, types.UID(w.uid))
	return all
}
