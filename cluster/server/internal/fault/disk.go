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

// stall returns when ctx has ended.
func (d *Disk) stall(ctx context.Context) {
	healed := ctx.Done()
	d.stalled.Store(&healed)
	<-healed
	d.stalled.CompareAndSwap(&healed, nil)
}
