package controllers

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/api/base/loop"
	"github.com/shepherd-project/shepherd/controllers/internal/runner"
	"github.com/shepherd-project/shepherd/fsm"
)

// Loop is the loop of one controller. It reconciles immediately, then after each period, and as soon as a watched
// object has changed (a kick). A lost kick does no harm: the next period still comes, and over the
// periods the reconciles cover the whole state.
//
// A Loop is used once, by one goroutine, and shares nothing with other loops.
type Loop struct {
	name      string
	period    time.Duration
	reconcile func(context.Context) (runner.Result, error)
	// changes selects the changes in the store that start a reconcile. store may be nil.
	store   *fsm.Store
	changes *runner.Runner
	// kick, if set, takes kicks from other goroutines too.
	kick chan struct{}
	// external, if set, describes an input that is not in the store. A change of it is a kick.
	external    func() string
	beside      func(ctx context.Context, kick func()) // see plan.Controller.Background; may be nil
	stopTimeout time.Duration
	fatal       func(error)
	onFirstSync func() // called after the first complete reconcile without an error; may be nil
	log         reconcileLog
	metrics     *metrics
	runner      *loop.Runner
	logger      hclog.Logger
}

// Run reconciles until stopCh is closed. It returns only when its last
// reconcile has returned; a reconcile that does not return within the stop
// timeout ends the process, because the next leader may be at work already.
func (l *Loop) Run(stopCh <-chan struct{}) {
	l.logger.Info("controller started", "name", l.name)
	kick := cmp.Or(l.kick, make(chan struct{}, 1))
	l.runner.Run(stopCh, loop.Loop{
		Name: l.name, Reconcile: l.reconcileOnce, Period: l.period, Adaptive: true,
		Kick: kick, Beside: l.kickSources(kick),
		StopTimeout: l.stopTimeout, Fatal: l.fatal,
	})
	l.logger.Info("controller stopped", "name", l.name)
}

// reconcileOnce runs one reconcile, and reports its success. Package loop reports failures.
func (l *Loop) reconcileOnce(ctx context.Context) (loop.Result, error) {
	l.log.begin()
	start := time.Now()
	out, err := l.reconcile(ctx)
	l.metrics.changes.WithLabelValues(l.name).Add(float64(out.Changes))
	if err == nil {
		level, changes := l.log.succeed(time.Now(), out.Changes)
		l.logger.Log(level, "reconciled", "name", l.name, "changes", changes, "duration", time.Since(start))
		if l.onFirstSync != nil && !out.Incomplete && ctx.Err() == nil {
			l.onFirstSync()
			l.onFirstSync = nil
		}
	}
	return loop.Result{After: out.After, Changes: out.Changes, Waited: out.Waited}, err
}

// exit is used if Deps.Fatal is not set.
func exit(err error) {
	fmt.Fprintln(os.Stderr, err)
	os.Exit(2)
}
