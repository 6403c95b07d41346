// Package task runs the goroutines of a server, so that its shutdown can wait for all of them.
package task

import (
	"errors"
	"sync"
)

// ErrStopped is returned once the server is shutting down.
var ErrStopped = errors.New("server is shutting down")

// Group is a set of goroutines. None starts after Wait has begun. The zero value is ready
// for concurrent use.
type Group struct {
	mu     sync.Mutex
	closed bool
	wg     sync.WaitGroup
}

// Go starts f unless Wait has begun, and reports whether it did.
func (g *Group) Go(f func()) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return false
	}
	g.wg.Go(f)
	return true
}

// Wait refuses new goroutines, and waits for those that run.
func (g *Group) Wait() {
	g.mu.Lock()
	g.closed = true
	g.mu.Unlock()
	g.wg.Wait()
}
