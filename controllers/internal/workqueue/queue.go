// Package workqueue holds the keys that a controller has to plan: a Queue of those that changed
// or have a deadline, and a Sweep over all. Neither reads a clock or is safe for concurrent use.
package workqueue

import (
	"slices"
	"time"

	"github.com/tidwall/btree"

	"github.com/shepherd-project/shepherd/fsm"
)

// Queue is a set of keys with fair queuing: round-robin across namespaces, FIFO within one.
// Times are durations since a moment of the caller's choice.
type Queue struct {
	// Since is when the keys that Add queues began to wait. Only the metrics use it.
	Since  time.Duration
	series *series // may be nil

	queued     map[fsm.Key]time.Duration // since when
	namespaces []string                  // those with queued keys, next one first
	keys       map[string][]fsm.Key

	dueAt     map[fsm.Key]time.Duration
	deadlines *btree.BTreeG[deadline]
}

type deadline struct {
	at  time.Duration
	key fsm.Key
}

// New returns an empty queue.
func New() *Queue {
	return &Queue{
		queued: map[fsm.Key]time.Duration{}, keys: map[string][]fsm.Key{}, dueAt: map[fsm.Key]time.Duration{},
		deadlines: btree.NewBTreeGOptions(func(a, b deadline) bool {
			return a.at < b.at || a.at == b.at && a.key.Compare(b.key) < 0
		}, btree.Options{NoLocks: true}),
	}
}

// Add queues a key, unless it is queued already. It cancels the key's deadline.
func (q *Queue) Add(key fsm.Key) { q.add(key, q.Since) }

func (q *Queue) isQueued(key fsm.Key) bool {
	_, ok := q.queued[key]
	return ok
}

func (q *Queue) add(key fsm.Key, since time.Duration) {
	if q.isQueued(key) {
		return
	}
	if q.series != nil {
		q.series.adds.Inc()
		q.series.depth.Inc()
	}
	q.cancel(key)
	if len(q.keys[key.Namespace]) == 0 {
		q.namespaces = append(q.namespaces, key.Namespace)
	}
	q.queued[key], q.keys[key.Namespace] = since, append(q.keys[key.Namespace], key)
}

// AddAt queues a key at a later time, unless it is queued or due before that.
func (q *Queue) AddAt(key fsm.Key, at time.Duration) {
	if due, ok := q.dueAt[key]; q.isQueued(key) || ok && due <= at {
		return
	}
	q.cancel(key)
	q.dueAt[key] = at
	q.deadlines.Set(deadline{at, key})
}

func (q *Queue) cancel(key fsm.Key) {
	if at, ok := q.dueAt[key]; ok {
		q.deadlines.Delete(deadline{at, key})
		delete(q.dueAt, key)
	}
}

// Take removes and returns up to limit keys that are queued or due.
func (q *Queue) Take(now time.Duration, limit int) (taken []fsm.Key) {
	for d, ok := q.deadlines.Min(); ok && d.at <= now; d, ok = q.deadlines.Min() {
		q.add(d.key, d.at)
	}
	for len(taken) < limit && len(q.namespaces) > 0 {
		namespace := q.namespaces[0]
		keys := q.keys[namespace]
		q.namespaces, taken = q.namespaces[1:], append(taken, keys[0])
		if q.series != nil {
			q.series.depth.Dec()
			q.series.wait.Observe(max(now-q.queued[keys[0]], 0).Seconds())
		}
		delete(q.queued, keys[0])
		if len(keys) == 1 {
			delete(q.keys, namespace)
		} else {
			q.namespaces, q.keys[namespace] = append(q.namespaces, namespace), keys[1:]
		}
	}
	return taken
}

// PutBack returns keys that Take has returned to the head of the queue.
func (q *Queue) PutBack(keys []fsm.Key) {
	for _, key := range slices.Backward(keys) {
		q.Add(key)
		moveToFront(q.keys[key.Namespace], key)
		moveToFront(q.namespaces, key.Namespace)
	}
}

func moveToFront[T comparable](list []T, element T) {
	copy(list[1:], list[:slices.Index(list, element)])
	list[0] = element
}

// Next returns from when Take has something to return, and false for an empty queue.
func (q *Queue) Next() (time.Duration, bool) {
	if len(q.queued) > 0 {
		return 0, true
	}
	d, ok := q.deadlines.Min()
	return d.at, ok
}
