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

	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/runner"
	"github.com/shepherd-project/shepherd/fsm"
)

// errNotStopped is the reason when the process ends because a loop did not stop.
var errNotStopped = errors.New("controller did not stop in time")

// Loop calls a reconcile function immediately, then after each period, and as soon as a watched
// object has changed (a kick). A lost kick does no harm: the next period still comes, and over the
// periods the reconciles cover the whole state.
//
// A Loop is used once, by one goroutine, and shares nothing with other loops.
type Loop struct {
	name      string
	period    time.Duration
	reconcile func(context.Context) (runner.Result, error)
	// isKick selects the changes in the store that start a reconcile. store may be nil.
	store  *fsm.Store
	isKick func(fsm.Event) bool
	// kick, if set, takes kicks from other goroutines too. background counts the goroutines that
	// reconciles leave running.
	kick       chan struct{}
	background *sync.WaitGroup
	// external, if set, describes an input that is not in the store. A change of it is a kick.
	external    func() string
	beside      func(ctx context.Context, kick func()) // see plan.Controller.Background; may be nil
	stopTimeout time.Duration
	fatal       func(error)
	onFirstSync func() // called after the first complete reconcile without an error; may be nil
	// lastOK is set if the last reconcile succeeded. Only the first success, and the first one
	// after a failure, are logged at level Info.
	lastOK  bool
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
	var helpers, guard sync.WaitGroup
	guard.Go(func() { l.watchdog(stopCh, done, cancel) })
	if l.store != nil {
		// The cursor is opened before the first reconcile reads the state, so that no
		// change is missed between the two.
		cursor, err := l.store.Cursor(l.store.View().Revision())
		helpers.Go(func() { l.kickOnChanges(ctx, cursor, err, kick) })
	}
	if l.external != nil {
		seen := l.external()
		helpers.Go(func() { l.poll(ctx, seen, kick) })
	}
	if l.beside != nil {
		helpers.Go(func() { l.beside(ctx, func() { notify(kick) }) })
	}

	l.cycle(ctx, stopCh, kick)

	helpers.Wait()
	if l.background != nil {
		l.background.Wait()
	}
	close(done)
	guard.Wait()
	l.logger.Info("controller stopped", "name", l.name)
}

// cycle is the ticker loop. Closing stopCh also ends ctx, which interrupts a reconcile.
func (l *Loop) cycle(ctx context.Context, stopCh, kick <-chan struct{}) {
	ticker := time.NewTicker(l.period)
	defer ticker.Stop()
	pace := pacer{period: l.period, periods: 1}
	for ctx.Err() == nil {
		start := time.Now()
		result, err := l.reconcileOnce(ctx)
		ticker.Reset(pace.nextTick(start, result, err))
		select {
		case <-stopCh:
			return
		case <-ticker.C:
			pace.backOff()
		case <-kick:
			pace.throttleKick(ctx)
		}
	}
}

// reconcileOnce runs one reconcile, logs and counts it.
func (l *Loop) reconcileOnce(ctx context.Context) (runner.Result, error) {
	start := time.Now()
	out, err := l.reconcileRecovering(ctx)
	took := time.Since(start)
	l.metrics.duration.WithLabelValues(l.name).Observe(took.Seconds())
	l.metrics.changes.WithLabelValues(l.name).Add(float64(out.Changes))
	switch {
	case err == nil:
		l.metrics.reconciles.WithLabelValues(l.name, "ok").Inc()
		level := hclog.Debug // the metrics show the amount of work
		if !l.lastOK {
			level = hclog.Info
		}
		l.lastOK = true
		l.logger.Log(level, "reconciled", "name", l.name, "changes", out.Changes, "duration", took)
		if l.onFirstSync != nil && !out.Incomplete && ctx.Err() == nil {
			l.onFirstSync()
			l.onFirstSync = nil
		}
	case errors.Is(err, plan.ErrPanic):
		l.lastOK = false
		l.metrics.reconciles.WithLabelValues(l.name, "panic").Inc()
	case errors.Is(err, runner.ErrLeadershipLost), ctx.Err() != nil:
		l.logger.Debug("reconcile ended early", "name", l.name, "reason", err)
	default:
		l.metrics.reconciles.WithLabelValues(l.name, "error").Inc()
		l.lastOK = false
		l.logger.Warn("reconcile failed", "name", l.name, "changes", out.Changes, "duration", took, "error", err)
	}
	return out, err
}

// reconcileRecovering turns a panic of the reconcile into an error.
func (l *Loop) reconcileRecovering(ctx context.Context) (out runner.Result, err error) {
	defer func() {
		if r := recover(); r != nil {
			l.metrics.panics.WithLabelValues(l.name).Inc()
			l.logger.Error("reconcile panicked", "name", l.name, "panic", r, "stack", string(debug.Stack()))
			out, err = runner.Result{}, fmt.Errorf("%w: %v", plan.ErrPanic, r)
		}
	}()
	return l.reconcile(ctx)
}

// watchdog ends the context when stopCh is closed. If done is not closed in time after
// that, it ends the process.
func (l *Loop) watchdog(stopCh, done <-chan struct{}, cancel context.CancelFunc) {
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

// exit is used if Deps.Fatal is not set.
func exit(err error) {
	fmt.Fprintln(os.Stderr, err)
	os.Exit(2)
}
