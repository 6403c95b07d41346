package task

import (
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// TestRoundsAreSharedAndBeginLater: who asks while a round runs must not get
// its response, and all who ask meanwhile share the next one.
func TestRoundsAreSharedAndBeginLater(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var begun atomic.Uint64
		var all Group
		r := NewRounds(&all, func() (uint64, error) {
			now := begun.Add(1)
			time.Sleep(10 * time.Millisecond)
			return now, nil
		}, nil)
		var wg sync.WaitGroup
		for i := range 100 {
			wg.Go(func() {
				time.Sleep(time.Duration(i) * 100 * time.Microsecond)
				before := begun.Load()
				if got, err := r.Join(t.Context()); err != nil || got <= before {
					t.Errorf("round %d answers a question asked after round %d began, %v", got, before, err)
				}
			})
		}
		wg.Wait()
		if n := begun.Load(); n > 3 {
			t.Errorf("%d rounds for 10 ms of questions", n)
		}
		all.Wait()
		if _, err := r.Join(t.Context()); !errors.Is(err, ErrStopped) {
			t.Errorf("a round after the end: %v", err)
		}
	})
}
