package deploy

import (
	"context"
	"errors"
	"fmt"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"
)

type permanentError struct{ error }

// permanent marks a failure that waiting does not cure.
func permanent(err error) error { return permanentError{err} }

func isPermanent(err error) bool { return errors.As(err, &permanentError{}) }

// poll calls check at once, and again until it is done or fails, or the context ends. The pause follows
// each call, however long that took, so that two checks never see the same moment.
func poll(ctx context.Context, pause time.Duration, check wait.ConditionWithContextFunc) error {
	const immediate, sliding = true, true
	return wait.Backoff{Duration: pause}.DelayFunc().Until(ctx, immediate, sliding, check)
}

// await polls until check has passed that many times in a row. The timeout cuts off neither a check
// nor a series of passes.
func (c *console) await(ctx context.Context, timeout time.Duration, times int, check func() error) error {
	deadline := time.Now().Add(timeout)
	defer c.waitFor("")
	passed := 0
	return poll(ctx, time.Second, func(context.Context) (bool, error) {
		err := check()
		if err == nil {
			passed++
			return passed == times, nil
		}
		passed = 0
		c.waitFor(err.Error())
		switch {
		case isPermanent(err):
			return false, err
		case time.Now().After(deadline):
			return false, fmt.Errorf("after %v: %w", timeout, err)
		}
		return false, nil
	})
}
