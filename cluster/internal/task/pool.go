package task

import "sync/atomic"

// maxIdle is how many goroutines of a pool wait for work at most. Others end.
const maxIdle = 256

// Pool is a worker pool: its goroutines wait for the next task when one ends. Handling a
// request needs a deep stack. A new goroutine starts with a small stack and copies it
// each time it has to grow; a goroutine that is used again has a large one already. It
// is safe for concurrent use.
type Pool struct {
	tasks *Group
	done  <-chan struct{} // closed when all have to end
	next  chan func()
	idle  atomic.Int64
}

// NewPool returns a pool whose goroutines belong to the group, and end when done is closed.
func NewPool(t *Group, done <-chan struct{}) *Pool {
	return &Pool{tasks: t, done: done, next: make(chan func())}
}

// Go starts f on a waiting goroutine, or else on a new one. It reports false, and does
// not run f, if the group has stopped.
func (p *Pool) Go(f func()) bool {
	select {
	case p.next <- f: // a goroutine was waiting
		return true
	default:
		return p.tasks.Go(func() { p.work(f) })
	}
}

func (p *Pool) work(f func()) {
	for f != nil {
		f()
		f = p.wait()
	}
}

// wait returns the next task, or nil if this goroutine should end.
func (p *Pool) wait() func() {
	defer p.idle.Add(-1)
	if p.idle.Add(1) > maxIdle {
		return nil
	}
	select {
	case f := <-p.next:
		return f
	case <-p.done:
		return nil
	}
}
