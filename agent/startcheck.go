package agent

import (
	"cmp"
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/internal/problem"
)

const (
	// conditionCannotStart makes the leader taint the Node, and move the pods that wait on it.
	conditionCannotStart = "CannotStartPods"
	// startCheckInterval also limits how often failing pods can cause a self-test.
	startCheckInterval = 5 * time.Second
	// startCheckFailures in a row are a fault. They take longer than the disk and PID watches need
	// to evict a pod that is the cause, and up to maxExcusedFailures are excused while they do.
	startCheckFailures, maxExcusedFailures = 4, 12
	// selfTestTimeout is when a self-test counts as hung.
	selfTestTimeout = time.Minute
)

// startCheck decides whether this node can start pods. A pod that fails to start is never the
// evidence, or a tenant could take nodes out of service: it only causes a self-test, which has
// nothing of that pod. It is safe for concurrent use, but only one goroutine calls checkStarts.
type startCheck struct {
	suspected atomic.Bool
	// recoveries counts how often the condition was removed. Pod workers then drop their back-offs.
	recoveries atomic.Int64
	failures   int

	mu         sync.Mutex
	disk, test problem.Problem
}

// suspect asks for a self-test with a pod.
func (c *startCheck) suspect() { c.suspected.Store(true) }

// checkStarts runs the self-test once: with a pod only if one has failed, or the last test has.
func (m *podManager) checkStarts(ctx context.Context, test func(ctx context.Context, withPod bool) *nodeFault) {
	c := &m.starts
	if m.shutdown.Load() != nil {
		return
	}
	hung := time.AfterFunc(selfTestTimeout, func() {
		m.setCannotStart(&c.test, "the self-test has not finished in "+selfTestTimeout.String(), "look for a hung disk or mount with dmesg, or reboot the node")
		c.suspect()
	})
	defer hung.Stop()
	fault := test(ctx, c.suspected.Swap(false) || c.failures > 0)
	if ctx.Err() != nil {
		return
	}
	if fault == nil {
		c.failures = 0
		m.setCannotStart(&c.test, "", "")
		return
	}
	c.failures++
	m.logger.Debug("the node's self-test failed", "failures", c.failures, "error", fault.err)
	excused := c.failures <= maxExcusedFailures && m.machine.pressure.relieving()
	if c.failures >= startCheckFailures && !excused || errors.Is(fault.err, unix.EROFS) {
		m.setCannotStart(&c.test, fault.err.Error(), fault.remedy)
	}
}

// setCannotStart sets the finding of one source, a field of m.starts. An empty cause clears it.
func (m *podManager) setCannotStart(source *problem.Problem, cause, remedy string) {
	c := &m.starts
	c.mu.Lock()
	was := cmp.Or(c.disk, c.test)
	if cause == "" {
		*source = problem.Problem{}
	} else if source.Remedy != remedy { // an error's text may change with each test, and each change is a write
		*source = problem.Problem{Type: conditionCannotStart, Cause: "the node gets no new pods: " + cause, Remedy: remedy}
	}
	now := cmp.Or(c.disk, c.test)
	if now.Type != "" {
		m.problems.Report(now)
	} else {
		m.problems.Clear(conditionCannotStart)
	}
	c.mu.Unlock()
	if was.Type != "" && now.Type == "" {
		c.recoveries.Add(1)
		m.wakeAll()
	}
}

// retryAfterRecovery ends the back-offs that a fault of the node may have caused.
func (w *podWorker) retryAfterRecovery() {
	n := w.m.starts.recoveries.Load()
	if n == w.recoveries {
		return
	}
	w.recoveries, w.sandboxAt = n, time.Time{}
	w.sandbox.reset()
	for _, c := range w.containers {
		if c.reason == reasonStartError {
			c.backoff = backoff{}
		}
	}
}
