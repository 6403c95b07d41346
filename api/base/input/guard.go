package input

import (
	"context"
	"fmt"
	"runtime/debug"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/api/base/backoff"
)

// Guard puts a timeout on calls that cannot be canceled, such as those to a file system whose
// server is gone. A call that times out goes on in the background and holds a thread. So while
// any is left, new calls fail at once, except for retries with exponential backoff: the path may
// lead to another mount by then.
//
// It is safe for concurrent use.
type Guard struct {
	Timeout time.Duration

	mu    sync.Mutex
	stuck int       // calls that timed out and have not returned
	retry time.Time // when the next call may be made, while any is stuck
}

// Guarded returns the results of call, or an error that names the subject if there are none in time.
// A panic of call is one of its results, so it reaches the loop of the caller, and does not end the process.
func Guarded[T any](ctx context.Context, g *Guard, subject string, call func() (T, error)) (T, error) {
	var value, none T
	var err error
	if !g.admit() {
		return none, g.timedOut(subject)
	}
	done := make(chan struct{})
	var panicked error
	go func() {
		defer close(done)
		defer func() {
			if cause := recover(); cause != nil {
				panicked = fmt.Errorf("%v\n\n%s", cause, debug.Stack())
			}
		}()
		value, err = call()
	}()
	timeout := time.NewTimer(g.Timeout)
	defer timeout.Stop()
	select {
	case <-done:
		if panicked != nil {
			panic(panicked)
		}
		return value, err
	case <-ctx.Done():
		return none, ctx.Err()
	case <-timeout.C:
		g.abandon(done)
		return none, g.timedOut(subject)
	}
}

func (g *Guard) timedOut(subject string) error {
	return fmt.Errorf("%s did not respond within %v", subject, g.Timeout)
}

func (g *Guard) admit() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.stuck == 0 || !time.Now().Before(g.retry)
}

// abandon counts a call as stuck until done is closed.
func (g *Guard) abandon(done <-chan struct{}) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.retry = time.Now().Add(backoff.Exponential{Base: g.Timeout, Limit: g.Timeout << 16}.Delay(g.stuck))
	g.stuck++
	go func() {
		<-done
		g.mu.Lock()
		defer g.mu.Unlock()
		g.stuck--
	}()
}
