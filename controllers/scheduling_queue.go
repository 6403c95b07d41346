package controllers

import (
	"cmp"
	"iter"
	"math"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/controllers/scheduler"
	"github.com/shepherd-project/shepherd/fsm"
)

// passPlacements is about how many pods one pass decides about. More could not be proposed in
// passTime, and would be planned again and again.
const passPlacements = 1024

// waitingPod is the place of an unscheduled pod in the queue.
type waitingPod struct {
	stored       *fsm.Object
	wantsNode    bool
	nominated    bool
	awaitsVolume bool
	priority     int32
	created      int64
}

// waitingPods returns those pods of a set or in scope that wait for this scheduler: higher priority
// first, then those for which others had to leave, then older ones. A long queue is not decoded again
// in each pass.
func (st *schedulingState) waitingPods(w *world, set index.Term) (queue []waitingPod) {
	known := st.waiting
	st.waiting = map[*fsm.Object]waitingPod{}
	pods := slices.Collect(w.index().Find(set))
	for _, key := range w.scope {
		if w.index().Has(key, index.Unscheduled) && !w.index().Has(key, set) {
			pods = append(pods, w.view.Get(key))
		}
	}
	for _, stored := range pods {
		place, ok := known[stored]
		if !ok {
			pod, ok := decode[*corev1.Pod](w, stored)
			if !ok {
				continue
			}
			place = waitingPod{stored, wantsNode(pod), pod.Status.NominatedNodeName != "", awaitsVolume(pod), scheduler.Priority(pod), pod.CreationTimestamp.Unix()}
		}
		if st.waiting[stored] = place; place.wantsNode {
			queue = append(queue, place)
		}
	}
	slices.SortFunc(queue, func(a, b waitingPod) int {
		return cmp.Or(cmp.Compare(b.priority, a.priority), falseFirst(b.nominated, a.nominated), cmp.Compare(a.created, b.created), a.stored.Key.Compare(b.stored.Key))
	})
	return queue
}

// inTurn yields the pods of the queue that this pass decides about. Each namespace gets an equal
// share of passPlacements, and no pod overtakes one of higher priority.
func (w *world) inTurn(p *plan, queue []waitingPod) iter.Seq[*corev1.Pod] {
	return func(yield func(*corev1.Pod) bool) {
		decided := map[string]int{} // by namespace
		for _, place := range queue {
			decided[place.stored.Key.Namespace] = 0
		}
		share, postponed := max(passPlacements/len(decided), 1), int32(math.MinInt32)
		for _, place := range queue {
			namespace, before := place.stored.Key.Namespace, len(p.chains)
			if place.priority < postponed {
				return
			}
			if decided[namespace] >= share && !place.nominated { // its room has to be kept
				postponed = place.priority
				p.again(0)
				continue
			}
			if pod, ok := decode[*corev1.Pod](w, place.stored); ok && !yield(pod) {
				return
			}
			// An event alone does not count: a full state drops it, and it comes again in each pass.
			if len(p.chains) > before && p.chains[before][0].Ops[0].Key.Resource == resPods {
				decided[namespace]++
			}
		}
	}
}
