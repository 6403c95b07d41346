// Package looptest tests a part of the leader's work with a planted panic and a planted hang, in simulated time.
package looptest

import (
	"context"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/shepherd-project/shepherd/fsm"
)

// settle is longer than any loop waits before it tries again.
const settle = 3 * time.Minute

// Server is a leader with a real store, and a fault. It is safe for concurrent use.
type Server struct {
	Store    *fsm.Store
	Registry *prometheus.Registry
	fault    atomic.Pointer[func()]

	mu      sync.Mutex
	term    uint64
	changed chan struct{}
}

// Fault panics or hangs while the fault is planted. The test calls it from a dependency of the work.
func (s *Server) Fault() {
	if fault := s.fault.Load(); fault != nil {
		(*fault)()
	}
}

// Leadership implements loop.Leadership.
func (s *Server) Leadership() (uint64, bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.term, true
}

// LeadershipChanged implements loop.Leadership.
func (s *Server) LeadershipChanged() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.changed
}

// Propose applies a command in the current term.
func (s *Server) Propose(_ context.Context, cmd fsm.Command) (fsm.Result, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	entry := &raft.Log{Index: s.Store.View().Index() + 1, Term: s.term, Data: fsm.EncodeEntry([]fsm.Command{cmd})}
	return s.Store.Apply(entry).([]fsm.Result)[0], nil
}

func (s *Server) nextTerm() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.term++
	close(s.changed)
	s.changed = make(chan struct{})
}

// Work is what is tested.
type Work struct {
	Run func(stopCh <-chan struct{})
	// Done reports whether the work that the fault prevents has been done.
	Done func() bool
	// HangBlocks is set if the work cannot be done, even in a new term, until the call that hangs returns.
	HangBlocks bool
}

// Run tests the loop of that name with each fault. A panic must be counted, and the work be done once the
// fault is gone. A call that hangs must hold up neither a stop nor the next term.
func Run(t *testing.T, name string, prepare func(*testing.T, *Server) Work) {
	subtest := func(fault string, test func(*testing.T, *Server, Work)) {
		t.Run(name+"/"+fault, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := &Server{Store: fsm.New(fsm.DefaultConfig()), Registry: prometheus.NewRegistry()}
				s.term = 1
				s.changed = make(chan struct{})
				test(t, s, prepare(t, s))
			})
		})
	}
	subtest("panic", func(t *testing.T, s *Server, work Work) {
		stop := s.startWithFault(t, work, func() { panic("planted") })
		defer stop()
		if s.panics(t, name) == 0 {
			t.Error("no panic was counted")
		}
		wantDone(t, work, true)
	})
	subtest("hang", func(t *testing.T, s *Server, work Work) {
		hang, release := context.WithCancel(t.Context())
		defer release()
		stop := s.startWithFault(t, work, func() { <-hang.Done() })
		defer stop()
		s.nextTerm()
		wantDone(t, work, !work.HangBlocks)
		release()
		wantDone(t, work, true)
	})
	subtest("stop during a hang", func(t *testing.T, s *Server, work Work) {
		hang := make(chan struct{})
		stop := s.startWithFault(t, work, func() { <-hang })
		stop()
		close(hang)
		time.Sleep(settle)
	})
}

// startWithFault lets the work run into the fault, and then spares all further calls.
func (s *Server) startWithFault(t *testing.T, work Work, fault func()) (stop func()) {
	s.fault.Store(&fault)
	stopCh, stopped := make(chan struct{}), make(chan struct{})
	go func() {
		defer close(stopped)
		work.Run(stopCh)
	}()
	wantDone(t, work, false)
	s.fault.Store(nil)
	return func() {
		close(stopCh)
		select {
		case <-stopped:
		case <-time.After(5 * time.Second):
			t.Error("the work holds up the server's stop")
		}
	}
}

func wantDone(t *testing.T, work Work, want bool) {
	t.Helper()
	time.Sleep(settle)
	synctest.Wait()
	if got := work.Done(); got != want {
		t.Errorf("the work is done: %v, want %v", got, want)
	}
}

func (s *Server) panics(t *testing.T, name string) float64 {
	families, err := s.Registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, family := range families {
		for _, metric := range family.Metric {
			if family.GetName() == "shepherd_controller_panics_total" && metric.Label[0].GetValue() == name {
				return metric.Counter.GetValue()
			}
		}
	}
	return 0
}
