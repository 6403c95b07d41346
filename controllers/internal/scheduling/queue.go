package scheduling

import (
	"cmp"
	"iter"
	"math"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/scheduler"
	"github.com/shepherd-project/shepherd/fsm"
)

// passPlacements is about how many pods one pass decides about. More could not be proposed in
// runner.passTimeout, and would be planned again and again.
const passPlacements = 1024

// placementBytes is the size for which a large pod counts as one more placement.
const placementBytes = 8 << 10

// queuedPod is the sort key of an unscheduled pod.
type queuedPod struct {
	stored          *fsm.Object
	needsScheduling bool
	nominated       bool
	awaitsVolume    bool
	priority        int32
	created         int64
}

// awaitsVictims reports whether the pod waits for others to leave its nominated node.
func (q queuedPod) awaitsVictims() bool { return q.nominated && !q.awaitsVolume }

// queue returns the pods of a set or in scope that wait for this scheduler: higher priority first,
// then nominated ones, then older ones. A long queue is not decoded again in each pass.
func (st *controller) queue(w *plan.World, set index.Term) (queue []queuedPod) {
	known := st.waiting
	st.waiting = map[*fsm.Object]queuedPod{}
	pods := slices.Collect(w.Index().Find(set))
	for _, key := range w.Scope {
		if w.Index().Has(key, index.Unscheduled) && !w.Index().Has(key, set) {
			pods = append(pods, w.View.Get(key))
		}
	}
	for _, stored := range pods {
		entry, ok := known[stored]
		if !ok {
			pod, ok := plan.Decode[*corev1.Pod](w, stored)
			if !ok {
				continue
			}
			entry = queuedPod{stored, needsScheduling(pod), pod.Status.NominatedNodeName != "", awaitsVolume(pod), scheduler.Priority(pod), pod.CreationTimestamp.Unix()}
		}
		if st.waiting[stored] = entry; entry.needsScheduling {
			queue = append(queue, entry)
		}
	}
	slices.SortFunc(queue, func(a, b queuedPod) int {
		return cmp.Or(cmp.Compare(b.priority, a.priority), plan.FalseFirst(b.nominated, a.nominated), cmp.Compare(a.created, b.created), a.stored.Key.Compare(b.stored.Key))
	})
	return queue
}

// fairShare yields the pods of the queue that this pass decides about. Each namespace gets an equal
// share of passPlacements, and no pod overtakes one of higher priority.
func fairShare(w *plan.World, p *plan.Plan, queue []queuedPod) iter.Seq[*corev1.Pod] {
	return func(yield func(*corev1.Pod) bool) {
		decided := map[string]int{} // by namespace
		for _, entry := range queue {
			decided[entry.stored.Key.Namespace] = 0
		}
		share, postponed := max(passPlacements/len(decided), 1), int32(math.MinInt32)
		for _, entry := range queue {
			namespace, before := entry.stored.Key.Namespace, len(p.Chains)
			if entry.priority < postponed || p.Truncated {
				return
			}
			if decided[namespace] >= share && !entry.nominated { // its capacity must stay reserved
				postponed = entry.priority
				p.RequeueAfter(0)
				continue
			}
			if pod, ok := plan.Decode[*corev1.Pod](w, entry.stored); ok && !yield(pod) {
				return
			}
			// An event alone does not count: a full state drops it, and it comes again in each pass.
			if len(p.Chains) > before && p.Chains[before][0].Ops[0].Key.Resource == res.Pods {
				decided[namespace] += 1 + len(entry.stored.Data)/placementBytes
			}
		}
	}
}
