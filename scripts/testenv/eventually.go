package testenv

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"testing"
	"time"
)

// timeout is far above what any condition needs, so that a busy machine makes a test slow, not red.
const timeout = 3 * time.Minute

// Eventually polls until check returns nil, and fails the test with the last error after three
// minutes. It is for state that sends no event, such as that of the kernel or another process.
func Eventually(t testing.TB, what string, check func() error) {
	t.Helper()
	if err := Poll(timeout, func(context.Context) error { return check() }); err != nil {
		t.Fatalf("waiting for %s: %v", what, err)
	}
}

// Until is [Eventually] for a condition that has no reason to give.
func Until(t testing.TB, what string, done func() bool) {
	t.Helper()
	Eventually(t, what, func() error {
		if !done() {
			return errors.New("the condition is false")
		}
		return nil
	})
}

// Poll calls check until it returns nil or the timeout has passed, which also ends its context.
// The pause grows with the time waited and the cost of a check, which leaves the CPU to the process
// that the test waits for. Benchmarks measure the wait, so they poll every 20 ms.
func Poll(timeout time.Duration, check func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout) // a test's context has ended in its cleanups
	defer cancel()
	var reason error
	for start := time.Now(); ; {
		tried := time.Now()
		err := check(ctx)
		if err == nil {
			return nil
		}
		if reason == nil || ctx.Err() == nil { // a check that the timeout has cut off explains nothing
			reason = err
		}
		pause := min(max(5*time.Millisecond, time.Since(start)/20, time.Since(tried)), 250*time.Millisecond)
		if flag.Lookup("test.bench").Value.String() != "" {
			pause = 20*time.Millisecond - time.Since(tried)
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("timed out after %v: %w", timeout, reason)
		case <-time.After(pause):
		}
	}
}
