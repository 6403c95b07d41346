package admission

import (
	"context"
	"fmt"
	"runtime"
	"sync"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

// controllerCalls is how many requests of controllers call the same webhooks at once.
const controllerCalls = 32

// slots limits the clients' requests that wait for extensions, by the set of extensions that they
// match. A set may hold no more slots than remain free, so a dead webhook leaves room for all
// others. Beyond that a client is refused, because it also holds a slot of the server that
// forwarded it. Controllers hold nothing, and are never refused. It is safe for concurrent use.
type slots struct {
	mu   sync.Mutex
	free int // guarded by mu, as what follows
	sets map[string]*slotSet
}

type slotSet struct {
	clients, controllers int
	running              chan struct{}
}

// forCalls admits a request to webhooks. Only controllers queue.
func (s *slots) forCalls(ctx context.Context, r *Request, name string) (leave func(), err error) {
	beforeWait(r)
	return s.enter(ctx, r, name, controllerCalls, r.Controller)
}

// forCEL admits one evaluation per core. Hundreds of expensive ones at once would starve Raft.
func (s *slots) forCEL(ctx context.Context, r *Request, name string) (leave func(), err error) {
	return s.enter(ctx, r, name, runtime.GOMAXPROCS(0), true)
}

func beforeWait(r *Request) {
	if r.Waiter != nil {
		r.Waiter.BeforeWait()
	}
}

func (s *slots) enter(ctx context.Context, r *Request, name string, width int, queue bool) (leave func(), err error) {
	set, ok := s.count(name, width, r.Controller, 1)
	release := func() { s.count(name, width, r.Controller, -1) }
	if ok && !queue {
		return release, nil
	}
	if ok {
		if len(set.running) == cap(set.running) {
			beforeWait(r)
		}
		select {
		case set.running <- struct{}{}:
			return func() { <-set.running; release() }, nil
		case <-ctx.Done():
		}
	}
	release()
	return nil, apierrors.NewTooManyRequests(fmt.Sprintf("too many requests are waiting for admission %s; try again, and check why it is slow", name), 1)
}

// count changes the members of a set, and reports whether it is within its limit.
func (s *slots) count(name string, width int, controller bool, change int) (*slotSet, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	set := s.sets[name]
	if set == nil {
		set = &slotSet{running: make(chan struct{}, width)}
		s.sets[name] = set
	}
	if controller {
		set.controllers += change
	} else {
		set.clients, s.free = set.clients+change, s.free-change
	}
	if set.clients+set.controllers == 0 {
		delete(s.sets, name)
	}
	return set, controller || set.clients <= s.free
}
