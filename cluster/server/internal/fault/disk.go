package fault

import (
	"context"
	"sync/atomic"
)

// Disk stalls writes to the Raft log. The zero value lets them pass.
type Disk struct {
	stalled atomic.Pointer[<-chan struct{}]
}

// Wait blocks while the disk is stalled.
func (d *Disk) Wait() {
	if healed := d.stalled.Load(); healed != nil {
		<-*healed
	}
}

// Gate delays writes to the Raft log.
type Gate interface{ Wait() }

// Before returns a gate that waits for the disk, and then for next, which may be nil.
func (d *Disk) Before(next Gate) Gate {
	if next == nil {
		return d
	}
	return gates{d, next}
}

type gates []Gate

func (all gates) Wait() {
	for _, gate := range all {
		gate.Wait()
	}
}

// stall returns when ctx has ended.
func (d *Disk) stall(ctx context.Context) {
	healed := ctx.Done()
	d.stalled.Store(&healed)
	<-healed
	d.stalled.CompareAndSwap(&healed, nil)
}
