package controllers

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/api/base/loop"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/internal/runner"
)

// testLoop is a loop over what a test wants to happen.
func testLoop(t *testing.T, reconcile func(context.Context) (runner.Result, error)) *Loop {
	t.Helper()
	m, err := newMetrics(nil)
	if err != nil {
		t.Fatal(err)
	}
	return &Loop{name: "test", period: time.Second, reconcile: reconcile, stopTimeout: 10 * time.Second,
		fatal: func(err error) { t.Errorf("fatal: %v", err) }, metrics: m,
		logger: plantest.QuietLogger(), runner: testRunner(t, plantest.QuietLogger())}
}

func testRunner(t *testing.T, logger hclog.Logger) *loop.Runner {
	t.Helper()
	r, err := loop.NewRunner(logger, nil)
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// startLoop starts a loop and returns how to stop it and wait.
func startLoop(l *Loop) (stop func()) {
	stopCh, done := make(chan struct{}), make(chan struct{})
	go func() { defer close(done); l.Run(stopCh) }()
	return func() { close(stopCh); <-done }
}

func TestLoopStretchesWhenIdleAndSnapsBack(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := plantest.NewCluster(t, 1)
		start := time.Now()
		var at []time.Duration
		var mu sync.Mutex
		l := testLoop(t, func(context.Context) (runner.Result, error) {
			mu.Lock()
			defer mu.Unlock()
			at = append(at, time.Since(start))
			return runner.Result{}, nil
		})
		l.store, l.changes = c.Store, runner.New(c.Env(), plan.Controller{Kinds: []string{res.Pods}})
		stop := startLoop(l)
		time.Sleep(12 * time.Second) // at 0, 1, 3, 7 and 11 s
		synctest.Wait()
		plantest.Create(c, plantest.Namespace("default")) // not watched
		synctest.Wait()
		plantest.Create(c, plantest.Pod("web", nil)) // at 12 s, and then after one period
		time.Sleep(1500 * time.Millisecond)
		stop()
		want := []time.Duration{0, 1 * time.Second, 3 * time.Second, 7 * time.Second, 11 * time.Second, 12 * time.Second, 13 * time.Second}
		if !slices.Equal(at, want) {
			t.Errorf("reconciled at %v, want %v", at, want)
		}
	})
}

func TestLoopKeepsItsPeriodWhileThereIsWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var runs atomic.Int32
		stop := startLoop(testLoop(t, func(context.Context) (runner.Result, error) {
			runs.Add(1)
			return runner.Result{Changes: 1}, nil
		}))
		time.Sleep(10500 * time.Millisecond)
		stop()
		if runs.Load() != 11 {
			t.Errorf("%d reconciles in 10.5 s, want 11", runs.Load())
		}
	})
}

// TestLoopTellsOperatorsWhatIsNew: the start and the first reconcile
// after a failure are at INFO, everyday work is not, however much it changes.
func TestLoopTellsOperatorsWhatIsNew(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		runs := 0
		l := testLoop(t, func(context.Context) (runner.Result, error) {
			if runs++; runs == 5 {
				return runner.Result{}, errors.New("no luck")
			}
			return runner.Result{Changes: runs}, nil
		})
		var log bytes.Buffer
		l.logger = hclog.New(&hclog.LoggerOptions{Level: hclog.Info, Output: &log, DisableTime: true})
		l.runner = testRunner(t, l.logger)
		stop := startLoop(l)
		time.Sleep(9500 * time.Millisecond)
		stop()
		var got []string
		for line := range strings.Lines(log.String()) {
			text, _, _ := strings.Cut(line, ", duration=")
			got = append(got, text)
		}
		want := []string{"started: name=test", "reconcile failed", "reconciled: name=test changes=6", "stopped: name=test"}
		if len(got) != len(want) {
			t.Fatalf("log:\n%s", log.String())
		}
		for i := range want {
			if !strings.Contains(got[i], want[i]) {
				t.Errorf("line %d is %q, not %q", i, got[i], want[i])
			}
		}
	})
}

// With Config.LogReconciles, the log has the first reconcile, and all later changes in at most one line per second.
func TestLoopShowsItsWork(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		l := testLoop(t, func(context.Context) (runner.Result, error) {
			result := runner.Result{After: 100 * time.Millisecond}
			if age := time.Since(start); age >= 5*time.Second && age < 7500*time.Millisecond {
				result.Changes = 1
			}
			return result, nil
		})
		l.log.showWork = true
		var log bytes.Buffer
		l.logger = hclog.New(&hclog.LoggerOptions{Level: hclog.Info, Output: &log, DisableTime: true})
		stop := startLoop(l)
		time.Sleep(20 * time.Second)
		stop()
		var changes []string
		for line := range strings.Lines(log.String()) {
			if _, rest, found := strings.Cut(line, "reconciled: name=test changes="); found {
				changes = append(changes, strings.Fields(rest)[0])
			}
		}
		if want := []string{"0", "1", "10", "10", "4"}; !slices.Equal(changes, want) {
			t.Errorf("the lines have the changes %v, want %v:\n%s", changes, want, &log)
		}
	})
}

func TestLoopKeepsADeadline(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var runs atomic.Int32
		stop := startLoop(testLoop(t, func(context.Context) (runner.Result, error) {
			runs.Add(1)
			return runner.Result{After: 200 * time.Millisecond}, nil
		}))
		time.Sleep(1900 * time.Millisecond)
		stop()
		if runs.Load() != 10 {
			t.Errorf("%d reconciles in 1.9 s, want 10", runs.Load())
		}
	})
}

func TestLoopStopReachesTheReconcileAndWaitsForIt(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ended := false
		stop := startLoop(testLoop(t, func(ctx context.Context) (runner.Result, error) {
			<-ctx.Done()
			time.Sleep(3 * time.Second) // what cannot be broken off
			ended = true
			return runner.Result{}, ctx.Err()
		}))
		synctest.Wait()
		start := time.Now()
		stop()
		if !ended || time.Since(start) != 3*time.Second {
			t.Errorf("stopped after %v, last reconcile returned: %v", time.Since(start), ended)
		}
	})
}

func TestLoopThatDoesNotStopEndsTheProcess(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		l := testLoop(t, func(context.Context) (runner.Result, error) { <-release; return runner.Result{}, nil })
		var at time.Time
		var reason error
		l.fatal = func(err error) { at, reason = time.Now(), err; close(release) }
		stop := startLoop(l)
		synctest.Wait()
		start := time.Now()
		stop()
		if !errors.Is(reason, loop.ErrNotStopped) || at.Sub(start) != 10*time.Second {
			t.Errorf("ended after %v with %v, want 10 s and %v", at.Sub(start), reason, loop.ErrNotStopped)
		}
	})
}

func TestLoopFollowsOverAnInstalledSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := plantest.NewCluster(t, 1)
		var runs atomic.Int32
		l := testLoop(t, func(context.Context) (runner.Result, error) { runs.Add(1); return runner.Result{}, nil })
		l.period = time.Hour
		l.store, l.changes = c.Store, runner.New(c.Env(), plan.Controller{Kinds: []string{res.Pods}})
		stop := startLoop(l)
		synctest.Wait()
		if err := c.Store.Restore(plantest.SnapshotOf(t, c.Store)); err != nil {
			t.Fatal(err)
		}
		synctest.Wait()
		if runs.Load() != 2 {
			t.Errorf("%d reconciles after a snapshot, want 2", runs.Load())
		}
		plantest.Create(c, plantest.Pod("web", nil))
		synctest.Wait()
		if runs.Load() != 3 {
			t.Errorf("%d reconciles after a change, want 3", runs.Load())
		}
		stop()
	})
}
