package admission

import (
	"context"
	"fmt"
	"sync"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
)

// controllerCalls is how many requests of controllers call the same webhooks at once.
const controllerCalls = 32

// slots limits the requests that wait for webhooks, by the set of webhooks that they match. A set
// may hold no more slots than remain free, so a dead one leaves room for all others. Beyond that,
// a client is refused: to queue would hold its slot at the server that forwarded it. Controllers
// hold nothing, so they queue. It is safe for concurrent use.
type slots struct {
	mu   sync.Mutex
	free int // guarded by mu, as what follows
	sets map[string]*slotSet
}

type slotSet struct {
	clients, controllers int
	calls                chan struct{} // of controllers
}

func (s *slots) enter(ctx context.Context, names string, controller bool) (leave func(), err error) {
	set, ok := s.count(names, controller, 1)
	release := func() { s.count(names, controller, -1) }
	switch {
	case !ok:
		release()
		return nil, apierrors.NewTooManyRequests(fmt.Sprintf("too many requests are waiting for admission webhook %s; try again, and check that it responds", names), 1)
	case !controller:
		return release, nil
	}
	select {
	case set.calls <- struct{}{}:
		return func() { <-set.calls; release() }, nil
	case <-ctx.Done():
		release()
		return nil, ctx.Err()
	}
}

// count changes the members of a set, and reports whether it is within its limit.
func (s *slots) count(names string, controller bool, change int) (*slotSet, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	set := s.sets[names]
	if set == nil {
		set = &slotSet{calls: make(chan struct{}, controllerCalls)}
		s.sets[names] = set
	}
	if controller {
		set.controllers += change
	} else {
		set.clients, s.free = set.clients+change, s.free-change
	}
	if set.clients+set.controllers == 0 {
		delete(s.sets, names)
	}
	return set, controller || set.clients <= s.free
}
