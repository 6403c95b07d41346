package api

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/fsm"
)

const (
	// starvedAfter is after how many conflicts a write has controllers wait for it.
	starvedAfter = 2
	// maxHold is how long a write keeps the head of its queues while it is planned again.
	maxHold = 2 * time.Second
)

// counterQueues serialize the writes that update the same object: their own, or a quota or
// disruption budget. Of n such writes proposed together, n-1 would conflict, and again in the next
// round. Correctness rests on the preconditions alone. The zero value is ready for concurrent use.
type counterQueues struct {
	// slow counts the queued writes that have waited for a webhook.
	slow atomic.Int64

	mu     sync.Mutex
	queues map[fsm.Key]*counterQueue
}

type counterQueue struct {
	head    chan struct{} // full while a write has its turn
	members int
	starved chan struct{} // not nil while the head asks controllers to wait; closed when it leaves
}

// awaitTurn puts a write at the head of the queues of the objects that its plan changes. It
// reports whether one of them has changed since the view, so that the plan would conflict. A write
// queues only when it has a plan: it is authorized and valid then, and changes something.
func (w *write) awaitTurn(ctx context.Context, v *fsm.View, p *plan) (stale bool, err error) {
	if p.live != nil && w.own == nil {
		w.queue.release() // always in this order, or two writes could wait for each other
		if w.own, stale, err = w.enter(ctx, v, p.live.Key); stale || err != nil {
			return stale, err
		}
	}
	if counter, ok := p.counter(); ok && w.queue == nil {
		w.queue, stale, err = w.enter(ctx, v, counter)
	}
	return stale, err
}

// enter waits in the queue of one key. If a webhook is slow, the queue is too, and its writes
// must not take all slots of the server that forwarded them.
func (w *write) enter(ctx context.Context, v *fsm.View, key fsm.Key) (leave holding, stale bool, err error) {
	queues := &w.s.counters
	if w.waited && w.own == nil && key == w.key() {
		defer queues.slow.Add(-1)
		if queues.slow.Add(1) > int64(max(w.s.cfg.MaxAtOnce/4-1, 1)) && queues.busy(key) {
			return nil, false, apierrors.NewTooManyRequests(fmt.Sprintf("the change was not made: too many writes are queued for %s, and each waits for a webhook", key), 1)
		}
	}
	if leave, err = queues.enter(ctx, key); err != nil {
		return nil, false, apierrors.NewTimeoutError(fmt.Sprintf("the change was not made: too many writes are queued for %s", key), 1)
	}
	return leave, w.s.cfg.Store.View().Get(key) != v.Get(key), nil
}

// conflict notes that a proposal has lost to a change of the key. At the head of that key's queue
// only a controller can have made it.
func (w *write) conflict(p *plan, key fsm.Key) {
	counter, _ := p.counter()
	if w.conflicts++; w.conflicts >= starvedAfter && (w.own != nil && key == w.key() || w.queue != nil && key == counter) {
		w.s.counters.starve(key)
	}
}

// limitHold lets the next writes go on if a plan takes longer than maxHold, as it does with a
// dead webhook. They may not need that webhook. The write then queues again with its plan, and keeps
// no place while its webhook stays that slow. The caller runs done after the plan.
func (w *write) limitHold() (done func()) {
	if w.slow {
		w.leaveQueues()
	}
	start := time.Now()
	var timer *time.Timer
	if own, queue := w.own, w.queue; own != nil || queue != nil {
		timer = time.AfterFunc(maxHold, func() { queue.release(); own.release() })
	}
	return func() {
		if timer != nil && !timer.Stop() {
			w.leaveQueues()
		}
		w.slow = (w.waited || w.info.Kind.Definition.HasWebhook()) && time.Since(start) >= maxHold
	}
}

// leaveQueues lets the next writes go on.
func (w *write) leaveQueues() {
	w.queue.release()
	w.own.release()
}

// starved returns nil unless a write to one of the objects keeps losing to controllers. Then it
// returns a channel that is closed when that write has ended.
func (s *writeHandler) starved(ops []fsm.Op) <-chan struct{} { return s.counters.starved(ops) }

// counter is the first object, besides its own, that the plan updates.
func (p *plan) counter() (fsm.Key, bool) {
	for _, op := range p.ops[1:] {
		if op.Verb == fsm.Update {
			return op.Key, true
		}
	}
	return fsm.Key{}, false
}

// enter waits in FIFO order for the key, or returns the context's error. Any goroutine may call
// leave, also twice.
func (c *counterQueues) enter(ctx context.Context, key fsm.Key) (leave func(), err error) {
	q := c.count(key, 1)
	select {
	case q.head <- struct{}{}:
		return sync.OnceFunc(func() { c.endStarvation(q); <-q.head; c.count(key, -1) }), nil
	case <-ctx.Done():
		c.count(key, -1)
		return nil, ctx.Err()
	}
}

// count changes the number of a queue's members. A queue exists while it has some.
func (c *counterQueues) count(key fsm.Key, change int) *counterQueue {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.queues == nil {
		c.queues = map[fsm.Key]*counterQueue{}
	}
	q := c.queues[key]
	if q == nil {
		q = &counterQueue{head: make(chan struct{}, 1)}
		c.queues[key] = q
	}
	if q.members += change; q.members == 0 {
		delete(c.queues, key)
	}
	return q
}

// busy reports whether a write would have to wait for the key.
func (c *counterQueues) busy(key fsm.Key) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.queues[key] != nil
}

// starve is for the head of the key's queue.
func (c *counterQueues) starve(key fsm.Key) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if q := c.queues[key]; q != nil && q.starved == nil {
		q.starved = make(chan struct{})
	}
}

func (c *counterQueues) endStarvation(q *counterQueue) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if q.starved != nil {
		close(q.starved)
		q.starved = nil
	}
}

// starved returns the channel of the first starved write to one of the objects, or nil.
func (c *counterQueues) starved(ops []fsm.Op) <-chan struct{} {
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := range ops {
		if q := c.queues[ops[i].Key]; q != nil && q.starved != nil {
			return q.starved
		}
	}
	return nil
}
