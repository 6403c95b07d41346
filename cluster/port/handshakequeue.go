package port

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"runtime"
	"sync"
)

// handshakeQueue is a semaphore with fair queuing that limits concurrent TLS handshakes. Without it, a
// connection flood or a thousand reconnecting agents would take all cores. The failure detector's pings
// would be delayed, and this server would suspect healthy peers.
//
// Invariant: a handshake holds a slot only while it computes, never during network I/O. So a client that
// stalls blocks nobody.
//
// Connecting more often earns no more slots. The queue picks a source IP at random, then that source's
// newest handshake, whose client is the least likely to have given up. Known and unknown sources
// alternate. A handshake that continues after I/O precedes both, because a timeout would waste its work.
//
// It is safe for concurrent use.
type handshakeQueue struct {
	mu      sync.Mutex
	free    int
	resumed []*waiter          // handshakes that continue after I/O, the oldest first
	waiting [2]waitersBySource // handshakes of unknown sources, and of known ones
	next    int                // the index in waiting that was tried last
}

// waitersBySource groups waiting handshakes by source. It has no empty queue.
type waitersBySource struct {
	queues   []*sourceQueue
	bySource map[string]*sourceQueue
}

type sourceQueue struct {
	source  string
	waiters []*waiter // the latest last
}

// waiter is a queued handshake. It is guarded by handshakeQueue.mu.
type waiter struct {
	granted  chan struct{} // closed when it gets a slot
	canceled bool          // its connection was closed
}

func newHandshakeQueue(slots int) *handshakeQueue {
	return &handshakeQueue{free: slots, waiting: [2]waitersBySource{{bySource: map[string]*sourceQueue{}}, {bySource: map[string]*sourceQueue{}}}}
}

// acquire waits for a slot, or until the connection is closed.
func (q *handshakeQueue) acquire(tc *trackedConn, resumed bool) error {
	q.mu.Lock()
	if q.free > 0 {
		q.free--
		q.mu.Unlock()
		return nil
	}
	w := &waiter{granted: make(chan struct{})}
	switch {
	case resumed:
		q.resumed = append(q.resumed, w)
	case tc.knownSource:
		q.waiting[1].push(tc.source, w)
	default:
		q.waiting[0].push(tc.source, w)
	}
	q.mu.Unlock()
	select {
	case <-w.granted:
		runtime.Gosched() // or a series of handshakes would inherit one time slice, ahead of all others
		return nil
	case <-tc.closed:
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	select {
	case <-w.granted: // granted while the connection was being closed
		q.releaseLocked()
	default:
		w.canceled = true
	}
	return errEvicted
}

// release passes the slot to the next waiter.
func (q *handshakeQueue) release() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.releaseLocked()
}

func (q *handshakeQueue) releaseLocked() {
	for len(q.resumed) > 0 {
		next := q.resumed[0]
		if q.resumed = q.resumed[1:]; !next.canceled {
			close(next.granted)
			return
		}
	}
	for range q.waiting {
		q.next = 1 - q.next
		for from := &q.waiting[q.next]; len(from.queues) > 0; {
			if next := from.pop(); !next.canceled {
				close(next.granted)
				return
			}
		}
	}
	q.free++
}

func (c *waitersBySource) push(source string, w *waiter) {
	q := c.bySource[source]
	if q == nil {
		q = &sourceQueue{source: source}
		c.bySource[source] = q
		c.queues = append(c.queues, q)
	}
	q.waiters = append(q.waiters, w)
}

// pop removes and returns the newest waiter of a random source. There must be one.
func (c *waitersBySource) pop() *waiter {
	i := rand.IntN(len(c.queues))
	q := c.queues[i]
	last := len(q.waiters) - 1
	next := q.waiters[last]
	q.waiters = q.waiters[:last]
	if last == 0 {
		delete(c.bySource, q.source)
		c.queues[i] = c.queues[len(c.queues)-1]
		c.queues = c.queues[:len(c.queues)-1]
	}
	return next
}

// handshakeConn holds a slot of the handshakeQueue while its handshake computes, and releases it during
// I/O.
//
// During the handshake only one goroutine uses it. Afterwards it only forwards reads and writes.
type handshakeConn struct {
	*trackedConn
	queue        *handshakeQueue
	holdsSlot    bool // between acquire and release
	acquisitions int  // how often it has got a slot
	bytesRead    int  // during the handshake
	finished     bool // the handshake is over
}

// maxHandshakeBytes is how many bytes a client may send in a handshake. With certificates of this
// cluster it sends about three thousand.
const maxHandshakeBytes = 32 << 10

// maxAcquisitions is how often a normal handshake needs a slot. After that it loses its priority.
const maxAcquisitions = 8

var errHungUp = errors.New("the client closed the connection before its handshake began")

// acquire waits for a slot. The first call fails if the client has disconnected meanwhile.
func (c *handshakeConn) acquire() error {
	if err := c.queue.acquire(c.trackedConn, c.acquisitions > 0 && c.acquisitions < maxAcquisitions); err != nil {
		return err
	}
	c.holdsSlot = true
	if c.acquisitions++; c.acquisitions == 1 && hasHungUp(c.trackedConn.Conn) {
		return errHungUp
	}
	return nil
}

// release frees the slot, if it holds one.
func (c *handshakeConn) release() {
	if c.holdsSlot {
		c.holdsSlot = false
		c.queue.release()
	}
}

// Read releases the slot while it reads.
func (c *handshakeConn) Read(p []byte) (int, error) {
	n, err := c.withoutSlot(c.trackedConn.Read, p)
	if c.finished {
		return n, err
	}
	if c.bytesRead += n; c.bytesRead > maxHandshakeBytes {
		return 0, fmt.Errorf("the TLS handshake exceeds %d bytes", maxHandshakeBytes)
	}
	return n, err
}

// Write releases the slot while it writes.
func (c *handshakeConn) Write(p []byte) (int, error) { return c.withoutSlot(c.trackedConn.Write, p) }

func (c *handshakeConn) withoutSlot(do func([]byte) (int, error), p []byte) (int, error) {
	if !c.holdsSlot {
		return do(p)
	}
	c.release()
	n, err := do(p)
	if err != nil {
		return n, err // the handshake has failed, and needs no slot
	}
	return n, c.acquire()
}

// trackedConnOf unwraps a connection of the API listener. It returns nil for any other.
func trackedConnOf(conn net.Conn) *trackedConn {
	if secure, ok := conn.(interface{ NetConn() net.Conn }); ok {
		if c, ok := secure.NetConn().(*handshakeConn); ok {
			return c.trackedConn
		}
	}
	return nil
}
