package controllers

import (
	"context"
	"time"

	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/runner"
)

const (
	// maxIdlePeriods is how many periods an idle loop waits at most.
	maxIdlePeriods = 4
	// minThrottle is the shortest delay that a busy loop observes. Shorter ones are skipped, so
	// that the steps of one change do not wait.
	minThrottle = 4 * time.Millisecond
)

// pacer adapts a ticker loop to its load. It skips ticks while there is no work, throttles kicks
// that never stop, and turns a requeue into a kick. Only the loop's goroutine uses it.
type pacer struct {
	period time.Duration
	ticker *time.Ticker
	kick   chan<- struct{}

	periods        int         // between two reconciles; it doubles while the loop is idle
	ticks          int         // since the last reconcile
	requeue        *time.Timer // nil if the last reconcile needs none before its next tick
	throttledUntil time.Time   // when the loop will have slept for as long as it has computed
}

func newPacer(period time.Duration, ticker *time.Ticker, kick chan<- struct{}) *pacer {
	return &pacer{period: period, ticker: ticker, kick: kick, periods: 1}
}

// run reconciles unless the context has ended. The period counts from the end of the reconcile,
// so a slow one is not repeated at once.
func (p *pacer) run(ctx context.Context, reconcile func(context.Context) (runner.Result, error)) {
	if ctx.Err() != nil {
		return
	}
	p.cancelRequeue()
	start := time.Now()
	result, err := reconcile(ctx)
	computed := time.Since(start) - result.Waited
	notSlept := max(p.throttledUntil.Sub(start), 0)
	p.throttledUntil = time.Now().Add(min(notSlept+computed, p.period))

	if result.Changes > 0 || err != nil {
		p.periods = 1
	}
	p.ticks = 0
	p.ticker.Reset(p.period)
	after := max(result.After, plan.MinWait)
	if result.After > 0 && after < p.period*time.Duration(p.periods) {
		p.requeue = time.AfterFunc(after, func() { notify(p.kick) })
	}
}

// skipIdleTick counts a tick, and reports whether the loop waits for a later one.
func (p *pacer) skipIdleTick() bool {
	p.ticks++
	if p.ticks < p.periods {
		return true
	}
	p.backOff()
	return false
}

// throttleKick waits, so that the loop computes at most half of the time if changes never stop.
// A requeue has a deadline, and does not wait.
func (p *pacer) throttleKick(ctx context.Context) {
	if fired := p.cancelRequeue(); fired {
		p.backOff()
		return
	}
	p.periods = 1
	if delay := time.Until(p.throttledUntil); delay >= minThrottle {
		sleep(ctx, delay)
	}
}

func (p *pacer) backOff() { p.periods = min(p.periods*2, maxIdlePeriods) }

func (p *pacer) cancelRequeue() (fired bool) {
	fired = p.requeue != nil && !p.requeue.Stop()
	p.requeue = nil
	return fired
}

// sleep waits, and reports false if the context ended meanwhile.
func sleep(ctx context.Context, d time.Duration) bool {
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
