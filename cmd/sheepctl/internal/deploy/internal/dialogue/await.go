package dialogue

import (
	"context"
	"errors"
	"fmt"
	"time"

	"k8s.io/apimachinery/pkg/util/wait"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/poll"
)

// passInterval separates the passes of a series. It is also the longest pause after a failure.
const passInterval = time.Second

type permanentError struct{ error }

// Permanent marks a failure that waiting does not cure.
func Permanent(err error) error { return permanentError{err} }

func IsPermanent(err error) bool { return errors.As(err, &permanentError{}) }

// Poll calls check at once, and again until it is done or fails, or the context ends. The pause follows
// each call, however long that took, so that two checks never see the same moment.
func Poll(ctx context.Context, pause time.Duration, check wait.ConditionWithContextFunc) error {
	const immediate, sliding = true, true
	return wait.Backoff{Duration: pause}.DelayFunc().Until(ctx, immediate, sliding, check)
}

// Await polls until check has passed that many times in a row. The timeout cuts off neither a check
// nor a series of passes. A failure is retried soon at first, because most waits are short, and a rolling
// operation has several for each machine. Passes stay passInterval apart, because they are evidence of health.
func (c *Console) Await(ctx context.Context, timeout time.Duration, times int, check func() error) error {
	const immediate, sliding = true, true
	began := time.Now()
	defer c.WaitFor("")
	passed := 0
	pause := func() time.Duration {
		if passed > 0 {
			return passInterval
		}
		return poll.Pause(time.Since(began), passInterval)
	}
	return wait.DelayFunc(pause).Until(ctx, immediate, sliding, func(context.Context) (bool, error) {
		err := check()
		if err == nil {
			passed++
			return passed == times, nil
		}
		passed = 0
		c.WaitFor(err.Error())
		switch {
		case IsPermanent(err):
			return false, err
		case time.Since(began) > timeout:
			return false, fmt.Errorf("after %v: %w", timeout, err)
		}
		return false, nil
	})
}
