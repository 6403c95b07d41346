package fairqueue

import (
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// connections records which connections are paused. It is safe for concurrent use.
type connections struct {
	mu              sync.Mutex
	paused, resumed []int
}

func (c *connections) pause(conn int) func() func() {
	return func() func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.paused = append(c.paused, conn)
		return func() {
			c.mu.Lock()
			defer c.mu.Unlock()
			c.resumed = append(c.resumed, conn)
		}
	}
}

func (c *connections) lists() (paused, resumed []int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.paused), slices.Clone(c.resumed)
}

// flood sends requests of one client at once.
func (s *slowServer) flood(all *sync.WaitGroup, payer string, requests int) {
	for range requests {
		all.Go(func() { s.request(payer, time.Hour) })
	}
	synctest.Wait()
}

func TestOnlyAFloodingClientIsPaused(t *testing.T) {
	for _, c := range []struct {
		name, flooder, asker string
		starved              bool
		requests             int
		paused               bool
	}{
		{"a long backlog", "a", "a", true, 200, true},
		{"a short backlog", "a", "a", true, 50, false},
		{"another client's backlog", "a", "b", true, 200, false},
		{"enough CPU time", "a", "a", false, 200, false},
		{"an agent", "system:node:w1", "system:node:w1", true, 200, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s, conns, all := newSlowServer(c.starved), &connections{}, &sync.WaitGroup{}
				s.flood(all, c.flooder, c.requests)
				NewBackpressure(s.throttle).Apply(Client{c.asker, FlowPeople}, conns.pause(1))
				all.Wait()
				time.Sleep(time.Second)
				if paused, resumed := conns.lists(); len(paused) > 0 != c.paused || !slices.Equal(paused, resumed) {
					t.Errorf("paused %v, resumed %v", paused, resumed)
				}
			})
		})
	}
}

func TestConnectionsResumeNewestFirst(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, conns, all := newSlowServer(true), &connections{}, &sync.WaitGroup{}
		b := NewBackpressure(s.throttle)
		s.flood(all, "a", 200)
		for conn := range 1000 {
			b.Apply(Client{"a", FlowPeople}, conns.pause(conn))
		}
		time.Sleep(100 * workTime)
		if _, resumed := conns.lists(); len(resumed) > 0 {
			t.Errorf("%v were resumed while the backlog was long", resumed)
		}
		all.Wait()
		time.Sleep(3 * time.Second)
		if _, resumed := conns.lists(); len(resumed) != 1000 || resumed[0] != 999 || len(b.paused) > 0 {
			t.Errorf("%d connections were resumed, first %v", len(resumed), resumed[:min(len(resumed), 5)])
		}
	})
}

func TestNoPauseLastsForever(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, conns, all := newSlowServer(true), &connections{}, &sync.WaitGroup{}
		defer all.Wait()
		s.flood(all, "a", int(2*maxPause/workTime))
		NewBackpressure(s.throttle).Apply(Client{"a", FlowPeople}, conns.pause(1))
		time.Sleep(maxPause + time.Second)
		if _, resumed := conns.lists(); len(resumed) != 1 {
			t.Errorf("resumed %v", resumed)
		}
	})
}
