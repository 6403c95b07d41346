package link

import (
	"runtime"
	"sync"
)

// outbox collects data that many goroutines add, until one goroutine takes it all. It
// is safe for concurrent use by many that add and one that takes.
type outbox struct {
	wake chan struct{} // has an element if something was added

	mu    sync.Mutex
	bytes []byte
	spare []byte // the buffer that take returned before, to be used again
}

func newOutbox() outbox { return outbox{wake: make(chan struct{}, 1)} }

// add lets write append its data, unless more than limit bytes wait already. It reports
// whether it did.
func (o *outbox) add(limit int, write func([]byte) []byte) bool {
	o.mu.Lock()
	if len(o.bytes) > limit {
		o.mu.Unlock()
		return false
	}
	o.bytes = write(o.bytes)
	o.mu.Unlock()
	select {
	case o.wake <- struct{}{}:
	default:
	}
	return true
}

// take waits until there is something, and returns everything. The caller may use it
// until it calls take again. false means that done was closed.
func (o *outbox) take(done <-chan struct{}) ([]byte, bool) {
	select {
	case <-o.wake:
	case <-done:
		return nil, false
	}
	// Let others add first: the commands of one entry complete at the same moment,
	// and their responses should go out together.
	runtime.Gosched()
	o.mu.Lock()
	defer o.mu.Unlock()
	taken := o.bytes
	o.bytes = nil
	if cap(o.spare) <= maxSpare {
		o.bytes = o.spare[:0]
	}
	o.spare = taken
	return taken, true
}

// maxSpare is the largest buffer that is kept for the next use, in bytes.
const maxSpare = 1 << 20
