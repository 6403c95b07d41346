package bubbles

import (
	"os"
	"sync"
	"testing"
	"testing/synctest"
)

func inBubble(t *testing.T, f func(*testing.T)) { synctest.Test(t, f) }

// TestRace fails if the second goroutine gets the lock first.
func TestRace(t *testing.T) {
	inBubble(t, func(t *testing.T) {
		var (
			mu    sync.Mutex
			wg    sync.WaitGroup
			order []int
		)
		for i := range 2 {
			wg.Go(func() {
				mu.Lock()
				defer mu.Unlock()
				order = append(order, i)
			})
		}
		wg.Wait()
		if order[0] != 0 {
			t.Error("the second one was first")
		}
	})
}

func TestExit(t *testing.T) {
	synctest.Test(t, func(*testing.T) { os.Exit(3) })
}

func TestRealTime(t *testing.T) {
	if os.Getenv("SIM_SEED") != "" {
		t.Error("it runs on the deterministic runtime")
	}
}
