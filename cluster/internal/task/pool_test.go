package task

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
)

// TestCrew runs more tasks at once than may idle afterwards: all run, each on
// its own, and those who idle take the next ones and end with the node.
func TestCrew(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var all Group
		done := make(chan struct{})
		p := NewPool(&all, done)
		for range 3 {
			var running atomic.Int64
			hold := make(chan struct{})
			for range 2 * maxIdle {
				if !p.Go(func() {
					running.Add(1)
					<-hold
				}) {
					t.Fatal("a task was refused")
				}
			}
			synctest.Wait()
			if n := running.Load(); n != 2*maxIdle {
				t.Fatalf("%d of %d tasks run", n, 2*maxIdle)
			}
			close(hold)
			synctest.Wait()
			if n := p.idle.Load(); n != maxIdle {
				t.Errorf("%d goroutines idle, want %d", n, maxIdle)
			}
		}
		close(done)
		all.Wait()
		if n := p.idle.Load(); n != 0 {
			t.Errorf("%d goroutines are left", n)
		}
		if p.Go(func() { t.Error("run after the end") }) {
			t.Error("a task was taken after the end")
		}
	})
}
