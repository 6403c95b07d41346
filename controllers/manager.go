package controllers

import (
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
)

// Manager runs the controllers while this server leads. It looks only at whether this
// server leads now, and in which term. It does not count changes, because several may
// show as one. When leadership ends, it stops all loops and waits for them before it
// looks again, so two sets of loops never run at once.
type Manager struct {
	leadership Leadership
	deps       Deps
	metrics    *metrics
	// loops creates the loops of one term.
	loops func(leaderTerm) []*Loop
}

// leaderTerm is one term in which this server leads.
type leaderTerm struct {
	Deps
	term uint64
	// leading reports whether this server still leads in this term.
	leading func() bool
	metrics *metrics
}

// runningLoops are the loops of one term.
type runningLoops struct {
	term   uint64
	stopCh chan struct{}
	loops  sync.WaitGroup
}

// NewManager checks the dependencies and registers the metrics. It starts
// nothing: see Run.
func NewManager(leadership Leadership, deps Deps) (*Manager, error) {
	if leadership == nil {
		return nil, fmt.Errorf("controllers: no leadership")
	}
	if err := deps.validate(); err != nil {
		return nil, err
	}
	if deps.Logger == nil {
		deps.Logger = hclog.NewNullLogger()
	}
	if deps.Fatal == nil {
		deps.Fatal = exit
	}
	m, err := newMetrics(deps.Registerer)
	if err != nil {
		return nil, err
	}
	return &Manager{leadership: leadership, deps: deps, metrics: m, loops: newLoops}, nil
}

// Run follows the leadership until stopCh is closed. It returns only when every
// loop has returned. It is called once.
func (m *Manager) Run(stopCh <-chan struct{}) {
	var current *runningLoops
	for {
		changed := m.leadership.LeadershipChanged()
		term, leading := m.leadership.Leadership()
		if current != nil && (!leading || term != current.term) {
			m.stop(current)
			current = nil
			continue // leadership may have changed while the loops were stopping
		}
		if current == nil && leading && !stopped(stopCh) {
			if m.deps.StartDelay > 0 {
				select {
				case <-time.After(m.deps.StartDelay):
				case <-changed:
					continue
				case <-stopCh:
					return
				}
			}
			current = m.start(term)
		}
		select {
		case <-changed:
		case <-stopCh:
			if current != nil {
				m.stop(current)
			}
			return
		}
	}
}

func stopped(stopCh <-chan struct{}) bool {
	select {
	case <-stopCh:
		return true
	default:
		return false
	}
}

// start starts new loops for the term.
func (m *Manager) start(term uint64) *runningLoops {
	m.deps.Logger.Info("controllers start", "term", term)
	r := &runningLoops{term: term, stopCh: make(chan struct{})}
	t := leaderTerm{Deps: m.deps, term: term, metrics: m.metrics, leading: func() bool {
		now, leading := m.leadership.Leadership()
		return leading && now == term
	}}
	loops, started := m.loops(t), time.Now()
	first := make(chan struct{}, len(loops))
	for _, loop := range loops {
		loop.onFirstSync = func() { first <- struct{}{} }
		r.loops.Go(func() { loop.Run(r.stopCh) })
	}
	r.loops.Go(func() { m.awaitFirstSync(r, first, len(loops), started) })
	if m.deps.Started != nil {
		m.deps.Started(term)
	}
	return r
}

// awaitFirstSync records when every loop has finished its first sweep. From then on, all work that
// waited while there was no leader has been planned.
func (m *Manager) awaitFirstSync(r *runningLoops, first <-chan struct{}, loops int, started time.Time) {
	for range loops {
		select {
		case <-first:
		case <-r.stopCh:
			return
		}
	}
	took := time.Since(started)
	m.metrics.first.Set(took.Seconds())
	m.deps.Logger.Info("every controller has reconciled once", "term", r.term, "after", took)
}

// stop ends the loops and waits for all of them.
func (m *Manager) stop(r *runningLoops) {
	close(r.stopCh)
	r.loops.Wait()
	m.metrics.queues.DropQueues()
	m.deps.Logger.Info("controllers stopped", "term", r.term)
}
