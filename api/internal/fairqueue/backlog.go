package fairqueue

import (
	"slices"
	"time"
)

// waiter is one queued request.
type waiter struct {
	ready chan struct{} // closed when it gets a slot
	since time.Time
}

// backlog holds the waiters of one client. It is a FIFO queue until one of them gives up, and then
// LIFO: the oldest requests are about to time out, and work on them would be wasted. A request that
// has outlasted that timeout by far has a longer one and goes first, so none starves.
type backlog struct {
	waiters []waiter      // the oldest first
	timeout time.Duration // after which a waiter last gave up; 0 if none has
}

// pop removes the next waiter. There must be one.
func (b *backlog) pop() waiter {
	i := len(b.waiters) - 1
	if time.Since(b.waiters[0].since) >= 2*b.timeout {
		i = 0
	}
	next := b.waiters[i]
	b.removeAt(i)
	return next
}

// abandon removes a waiter that has given up, and reports false if it is not queued.
func (b *backlog) abandon(w waiter) bool {
	i := slices.IndexFunc(b.waiters, func(other waiter) bool { return other.ready == w.ready })
	if i < 0 {
		return false
	}
	b.removeAt(i)
	b.timeout = time.Since(w.since)
	return true
}

// removeAt moves the shorter side: most waiters leave near one of the ends.
func (b *backlog) removeAt(i int) {
	if i < len(b.waiters)/2 {
		copy(b.waiters[1:], b.waiters[:i])
		b.waiters = b.waiters[1:]
	} else {
		b.waiters = slices.Delete(b.waiters, i, i+1)
	}
}
