package write

import (
	"context"
	"fmt"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/fsm"
)

const (
	// StarvedAfter is after how many conflicts a write has controllers wait for it.
	StarvedAfter = 2
	// MaxYield is how long other writers wait for one plan of a starved write.
	MaxYield = 5 * time.Second
)

// lockKeys puts a write at the head of the queues of the objects that its plan changes. It
// reports whether one of them has changed since the view, so that the plan would conflict. A write
// queues only when it has a plan: it is authorized and valid then, and changes something.
func (w *write) lockKeys(ctx context.Context, v *fsm.View, p *plan) (stale bool, err error) {
	if p.live != nil && w.objectLock == nil {
		w.counterLock.release() // always in this order, or two writes could wait for each other
		if w.objectLock, stale, err = w.lockKey(ctx, v, p.live.Key); stale || err != nil {
			if stale {
				w.noteOvertaken()
			}
			return stale, err
		}
	}
	if counter, ok := p.counter(); ok && w.counterLock == nil {
		w.counterLock, stale, err = w.lockKey(ctx, v, counter)
	}
	return stale, err
}

// lockKey waits in the queue of one key. If a webhook is slow, the queue is too, and its writes
// must not take all slots of the server that forwarded them.
func (w *write) lockKey(ctx context.Context, v *fsm.View, key fsm.Key) (leave held, stale bool, err error) {
	queues := &w.h.keyQueues
	if w.waited && w.objectLock == nil && key == w.key() {
		defer queues.Slow.Add(-1)
		if queues.Slow.Add(1) > int64(max(w.h.cfg.MaxAtOnce/4-1, 1)) && queues.Busy(key) {
			return nil, false, apierrors.NewTooManyRequests(fmt.Sprintf("the change was not made: too many writes are queued for %s, and each waits for a webhook", key), 1)
		}
	}
	if leave, err = queues.Acquire(ctx, key); err != nil {
		return nil, false, apierrors.NewTimeoutError(fmt.Sprintf("the change was not made: too many writes are queued for %s", key), 1)
	}
	return leave, w.h.cfg.Store.View().Get(key) != v.Get(key), nil
}

// conflict records that a proposal has lost to a change of the key. At the head of that key's queue
// only a controller can have made it.
func (w *write) conflict(p *plan, key fsm.Key) {
	if key == w.key() {
		w.noteOvertaken()
	}
	counter, _ := p.counter()
	if w.conflicts++; w.conflicts >= StarvedAfter && (w.objectLock != nil && key == w.key() || w.counterLock != nil && key == counter) {
		w.h.keyQueues.MarkStarved(key)
	}
}

// noteOvertaken counts a slow plan that was in vain. A starved write has controllers wait from now
// on, which is before the view of its next plan is taken.
func (w *write) noteOvertaken() {
	if w.planTime < w.h.MaxHold {
		return
	}
	if w.overtaken++; w.slowAndStarved() {
		w.h.keyQueues.MarkStarved(w.key())
	}
}

// slowAndStarved reports whether the next plan may keep the object's lock for MaxYield. That would
// not help one that takes longer.
func (w *write) slowAndStarved() bool {
	return w.objectLock != nil && w.overtaken >= StarvedAfter && w.planTime < MaxYield
}

// limitHold lets the next writes go on if a plan takes longer than MaxHold, as it does with a dead
// webhook. They may not need that webhook. The write then queues again with its plan, and holds no
// lock while its webhook stays that slow, until it is starved. The caller runs done after the plan.
func (w *write) limitHold() (done func()) {
	limit := w.h.MaxHold
	if w.slowAndStarved() {
		limit = MaxYield
	} else if w.planTime >= w.h.MaxHold {
		w.unlockKeys()
	}
	start := time.Now()
	var timer *time.Timer
	if w.objectLock != nil || w.counterLock != nil {
		own, queue := w.objectLock, w.counterLock
		timer = time.AfterFunc(limit, func() { queue.release(); own.release() })
	}
	return func() {
		if timer != nil && !timer.Stop() {
			w.unlockKeys()
			w.overtaken = 0
		}
		if w.waited || w.info.Kind.Definition.HasWebhook() {
			w.planTime = time.Since(start)
		}
	}
}

// unlockKeys releases the write's locks.
func (w *write) unlockKeys() {
	w.counterLock.release()
	w.objectLock.release()
}

// Starved returns nil unless a write to one of the objects keeps losing to controllers. Then it
// returns a channel that is closed when that write has ended.
func (h *Handler) Starved(ops []fsm.Op) <-chan struct{} { return h.keyQueues.Starved(ops) }

// IsLocked reports whether a write holds the lock of a key, or waits for it.
func (h *Handler) IsLocked(key fsm.Key) bool { return h.keyQueues.Busy(key) }

// counter is the first object, besides its own, that the plan updates.
func (p *plan) counter() (fsm.Key, bool) {
	for _, op := range p.ops[1:] {
		if op.Verb == fsm.Update {
			return op.Key, true
		}
	}
	return fsm.Key{}, false
}
