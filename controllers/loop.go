package controllers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/fsm"
)

const (
	// maxStretch is how many periods an idle loop waits at most.
	maxStretch = 4
	// minWait is the shortest wait before the next reconcile. A deadline that has just
	// passed would otherwise make the loop run without a pause.
	minWait = 10 * time.Millisecond
	// minRest is how much rest a loop may owe, so that the steps of one change do not wait.
	minRest = 4 * time.Millisecond
	// pollInterval is how often an input from outside the store is checked.
	pollInterval = 250 * time.Millisecond
)

var (
	// errPanic is part of the error of a reconcile that panicked.
	errPanic = errors.New("reconcile panicked")
	// errDeposed is returned by a reconcile if this server does not lead any more.
	errDeposed = errors.New("leadership lost")
	// errNotStopped is the reason when the process ends because a loop did not stop.
	errNotStopped = errors.New("controller did not stop in time")
)

// reconcileResult is what one reconcile has done, and when the next one is due.
type reconcileResult struct {
	changes int
	// after, if positive, is the longest time until the next reconcile. It is for
	// deadlines, which no event announces.
	after time.Duration
	// waited is the part of its time in which it waited for the log.
	waited time.Duration
	// incomplete: a full sweep is still running.
	incomplete bool
}

// Loop runs one reconcile again and again: at once when it starts, then after each period,
// and as soon as a watched object has changed (a kick). A lost kick does no harm: the next
// period still comes, and over the periods the reconciles cover the whole state.
//
// A Loop is used once, by one goroutine, and shares nothing with other loops.
type Loop struct {
	name      string
	period    time.Duration
	reconcile func(context.Context) (reconcileResult, error)
	// watches says which changes in the store are kicks. store may be nil.
	store   *fsm.Store
	watches func(fsm.Event) bool
	// kick, if set, lets others kick too; background is what the reconciles leave running.
	kick       chan struct{}
	background *sync.WaitGroup
	// outside, if set, describes an input that is not in the store. A change of it is a kick.
	outside     func() string
	stopTimeout time.Duration
	fatal       func(error)
	first       func() // called after the first complete reconcile without an error; may be nil
	// settled: the last reconcile gave no error. The log tells only of the first
	// success, and of the first one after a failure.
	settled bool
	metrics *metrics
	logger  hclog.Logger
}

// Run reconciles until stopCh is closed. It returns only when its last
// reconcile has returned; a reconcile that does not return within the stop
// timeout ends the process, because the next leader may be at work already.
func (l *Loop) Run(stopCh <-chan struct{}) {
	l.logger.Info("controller started", "name", l.name)
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan struct{})
	kick := cmp.Or(l.kick, make(chan struct{}, 1))
	var helpers, watchdog sync.WaitGroup
	watchdog.Go(func() { l.watch(stopCh, done, cancel) })
	if l.store != nil {
		// The cursor is opened before the first reconcile reads the state, so that no
		// change is missed between the two.
		cursor, err := l.store.Cursor(l.store.View().Revision())
		helpers.Go(func() { l.feed(ctx, cursor, err, kick) })
	}
	if l.outside != nil {
		seen := l.outside()
		helpers.Go(func() { l.poll(ctx, seen, kick) })
	}

	l.cycle(ctx, kick)

	helpers.Wait()
	if l.background != nil {
		l.background.Wait()
	}
	close(done)
	watchdog.Wait()
	l.logger.Info("controller stopped", "name", l.name)
}

// cycle reconciles until the context ends.
func (l *Loop) cycle(ctx context.Context, kick <-chan struct{}) {
	stretch := 1
	timer := time.NewTimer(0)
	defer timer.Stop()
	first := l.first
	var rested time.Time // when the loop will have rested for as long as it has computed
	for ctx.Err() == nil {
		start := time.Now()
		out, err := l.once(ctx)
		rested = time.Now().Add(min(max(rested.Sub(start), 0)+time.Since(start)-out.waited, l.period))
		if ctx.Err() != nil {
			return
		}
		if out.changes > 0 || err != nil {
			stretch = 1
		}
		if err == nil && !out.incomplete && first != nil {
			first()
			first = nil
		}
		wait := l.period * time.Duration(stretch)
		if out.after > 0 {
			wait = min(wait, max(out.after, minWait))
		}
		timer.Reset(wait)
		select {
		case <-ctx.Done():
			return
		case <-timer.C:
			stretch = min(stretch*2, maxStretch)
		case <-kick:
			stretch = 1
			// If changes never stop, the loop computes at most half of the time.
			if owed := time.Until(rested); owed >= minRest && !pause(ctx, owed) {
				return
			}
		}
	}
}

// pause waits, and reports false if the context ended meanwhile.
func pause(ctx context.Context, d time.Duration) bool {
	if d <= 0 {
		return ctx.Err() == nil
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-ctx.Done():
		return false
	case <-timer.C:
		return true
	}
}

// once runs one reconcile, logs and counts it.
func (l *Loop) once(ctx context.Context) (reconcileResult, error) {
	start := time.Now()
	out, err := l.guarded(ctx)
	took := time.Since(start)
	l.metrics.duration.WithLabelValues(l.name).Observe(took.Seconds())
	l.metrics.changes.WithLabelValues(l.name).Add(float64(out.changes))
	switch {
	case err == nil:
		l.metrics.reconciles.WithLabelValues(l.name, "ok").Inc()
		level := hclog.Debug // how much there is to do is shown by the metrics
		if !l.settled {
			level = hclog.Info
		}
		l.settled = true
		l.logger.Log(level, "reconciled", "name", l.name, "changes", out.changes, "duration", took)
	case errors.Is(err, errPanic):
		l.settled = false
		l.metrics.reconciles.WithLabelValues(l.name, "panic").Inc()
	case errors.Is(err, errDeposed), ctx.Err() != nil:
		l.logger.Debug("reconcile ended early", "name", l.name, "reason", err)
	default:
		l.metrics.reconciles.WithLabelValues(l.name, "error").Inc()
		l.settled = false
		l.logger.Warn("reconcile failed", "name", l.name, "changes", out.changes, "duration", took, "error", err)
	}
	return out, err
}

// guarded turns a panic of the reconcile into an error.
func (l *Loop) guarded(ctx context.Context) (out reconcileResult, err error) {
	defer func() {
		if r := recover(); r != nil {
			l.metrics.panics.WithLabelValues(l.name).Inc()
			l.logger.Error("reconcile panicked", "name", l.name, "panic", r, "stack", string(debug.Stack()))
			out, err = reconcileResult{}, fmt.Errorf("%w: %v", errPanic, r)
		}
	}()
	return l.reconcile(ctx)
}

// watch ends the context when stopCh is closed. If done is not closed in time after
// that, it ends the process.
func (l *Loop) watch(stopCh, done <-chan struct{}, cancel context.CancelFunc) {
	select {
	case <-stopCh:
	case <-done:
	}
	cancel()
	timer := time.NewTimer(l.stopTimeout)
	defer timer.Stop()
	select {
	case <-done:
	case <-timer.C:
		l.logger.Error("controller did not stop, exiting", "name", l.name, "timeout", l.stopTimeout)
		l.fatal(fmt.Errorf("%w: %s after %s", errNotStopped, l.name, l.stopTimeout))
	}
}

// feed gives a kick whenever a watched object changes, until the context ends. err is
// the error of opening the cursor.
func (l *Loop) feed(ctx context.Context, cursor *fsm.Cursor, err error, kick chan<- struct{}) {
	knock := func() {
		select {
		case kick <- struct{}{}:
		default: // a kick is waiting already, and its reconcile will see this change, too
		}
	}
	for {
		if err == nil {
			err = l.follow(ctx, cursor, knock)
		}
		if ctx.Err() != nil {
			return
		}
		if !errors.Is(err, fsm.ErrCompacted) {
			// The store has halted. The loop goes on with its period alone.
			l.logger.Warn("cannot watch for changes", "name", l.name, "error", err)
			return
		}
		cursor, err = l.store.Cursor(l.store.View().Revision())
		knock() // some changes were missed: the next reconcile sees them
	}
}

// poll gives a kick whenever the input from outside changes, until the context ends.
func (l *Loop) poll(ctx context.Context, seen string, kick chan<- struct{}) {
	for pause(ctx, pollInterval) {
		if now := l.outside(); now != seen {
			seen = now
			select {
			case kick <- struct{}{}:
			default: // one is waiting already
			}
		}
	}
}

// follow gives kicks for watched events, and returns the error that ended it.
func (l *Loop) follow(ctx context.Context, cursor *fsm.Cursor, knock func()) error {
	for {
		if err := cursor.Wait(ctx); err != nil {
			return err
		}
		events, err := cursor.Next(256)
		if err != nil {
			return err
		}
		for i := range events {
			if l.watches(events[i]) || events[i].Object.Key == fsm.StepsKey { // a step of the cluster time moves deadlines
				knock()
				break
			}
		}
	}
}

// exit is used if Deps.Fatal is not set.
func exit(err error) {
	fmt.Fprintln(os.Stderr, err)
	os.Exit(2)
}
