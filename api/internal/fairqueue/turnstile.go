package fairqueue

import (
	"runtime"
)

// Turnstile keeps Go's run queue short. A commit or a read index can release thousands of
// requests at once. The scheduler has no priorities, so Raft and the failure detector would wait
// behind them all, and a busy leader would be taken for a dead one. A turnstile lets only a few
// requests through in each round of the scheduler; the others sleep, in FIFO order.
type Turnstile chan struct{}

// NewTurnstile returns a turnstile sized for the number of cores.
func NewTurnstile() Turnstile { return make(Turnstile, 16*runtime.GOMAXPROCS(0)) }

// Pass is called before work that needs CPU time. It waits for nothing but the scheduler.
func (t Turnstile) Pass() {
	t <- struct{}{}
	runtime.Gosched()
	<-t
}
