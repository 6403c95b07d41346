package index

import (
	"iter"
	"math"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
)

// maxRequest caps one request in a node's sum, so that the sum cannot overflow.
const maxRequest = 1 << 50

var nodesWithPods, priorities = term("nodes with pods"), term("priorities")

// shape is what objects of one namespace have in common that use the same resources; see
// resource.UsageShape. Replicas share one.
type shape struct {
	id    Term
	users int64
	quota counter
	// Of pods that have not finished: what each takes of its node, and its priority.
	requests []counter
	priority counter
}

// shapeOf returns nil for kinds that quotas only count.
func (w *writer) shapeOf(e *entry, obj runtime.Object) *shape {
	sample, encoded := resource.UsageShape(obj)
	if sample == nil {
		return nil
	}
	id := term(e.key.Resource, e.key.Namespace, encoded)
	if known := w.shapes[id]; known != nil {
		return known
	}
	s := &shape{id: id, quota: counter{group: term("shapes", e.key.Resource, e.key.Namespace), class: encoded, n: 1, sample: sample}}
	w.shapes[id] = s
	pod, ok := sample.(*corev1.Pod)
	if !ok || wire.PodFinished(pod) {
		return s
	}
	priority := ptr.Deref(pod.Spec.Priority, 0)
	s.priority = counter{group: priorities, class: strconv.Itoa(int(priority)), n: 1, sample: priority}
	s.requests = []counter{{class: string(corev1.ResourcePods), n: 1}}
	for name, quantity := range resource.PodRequests(pod) {
		if n := resource.Units(name, quantity); n > 0 && name != corev1.ResourcePods {
			s.requests = append(s.requests, counter{class: string(name), n: int64(min(n, maxRequest))})
		}
	}
	cpu, memory := resource.AssumedUse(pod)
	if cpu > 0 {
		s.requests = append(s.requests, counter{class: string(resource.AssumedCPU), n: int64(min(cpu, maxRequest))})
	}
	if memory > 0 {
		s.requests = append(s.requests, counter{class: string(resource.AssumedMemory), n: int64(min(memory, maxRequest))})
	}
	return s
}

// countShape adds what an object uses to the sums, or subtracts it for a sign of -1.
func (w *writer) countShape(e *entry, sign int64) {
	s := e.shape
	if s == nil {
		return
	}
	if s.users += sign; s.users == 0 {
		delete(w.shapes, s.id)
	}
	w.count(sign, s.quota)
	if e.node == "" {
		return
	}
	w.count(sign, counter{group: nodesWithPods, class: e.node, n: 1}, s.priority)
	node := OnNode(e.node)
	for _, c := range s.requests {
		c.group = node
		w.count(sign, c)
	}
}

// Requested calls do with the sum of each resource that the unfinished pods on a node request,
// in resource.Units. Each pod requests one of corev1.ResourcePods.
func (s *Snapshot) Requested(node string, do func(corev1.ResourceName, float64)) {
	s.RequestedAndAssumed(node, func(name corev1.ResourceName, sum float64) {
		if name != resource.AssumedCPU && name != resource.AssumedMemory {
			do(name, sum)
		}
	})
}

// RequestedAndAssumed is Requested with the sums of resource.AssumedUse.
func (s *Snapshot) RequestedAndAssumed(node string, do func(corev1.ResourceName, float64)) {
	for c := range s.group(OnNode(node)) {
		do(corev1.ResourceName(c.class), float64(c.n))
	}
}

// LowestPriority is that of the unfinished pods with a node; math.MaxInt32 without any.
func (s *Snapshot) LowestPriority() int32 {
	lowest := int32(math.MaxInt32)
	for c := range s.group(priorities) {
		lowest = min(lowest, c.sample.(int32))
	}
	return lowest
}

// NodesWithPods returns the sorted names that pods are bound to. The nodes need not exist.
func (s *Snapshot) NodesWithPods() (names []string) {
	for c := range s.group(nodesWithPods) {
		names = append(names, c.class)
	}
	return names
}

// CountQuota is resource.CountQuota, in time proportional to the number of distinct shapes.
func (s *Snapshot) CountQuota(q *corev1.ResourceQuota, now time.Time) *corev1.ResourceQuota {
	return resource.SumQuota(q, now, func(k *resource.Kind) iter.Seq2[runtime.Object, int64] {
		return func(yield func(runtime.Object, int64) bool) {
			if sample, _ := resource.UsageShape(k.New()); sample == nil {
				yield(k.New(), int64(s.view.Count(k.GroupResource(), q.Namespace)))
				return
			}
			for c := range s.group(term("shapes", k.GroupResource(), q.Namespace)) {
				if !yield(c.sample.(runtime.Object), c.n) {
					return
				}
			}
		}
	})
}

// NextQuotaDeadline returns the earliest resource.QuotaDeadline in a namespace that is not before now.
func (s *Snapshot) NextQuotaDeadline(namespace string, now time.Time) (next time.Time, found bool) {
	for c := range s.group(term("shapes", pods, namespace)) {
		deadline, terminating := resource.QuotaDeadline(c.sample.(*corev1.Pod))
		if terminating && !deadline.Before(now) && (!found || deadline.Before(next)) {
			next, found = deadline, true
		}
	}
	return next, found
}
