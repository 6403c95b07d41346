package port

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"runtime"
	"sync"
)

// line is the queue in which handshakes wait for a processor. Only a few compute at the same
// time. Without it, a flood of connections, or a thousand agents that connect again, would
// take all processors. The failure detector's pings would have to wait, and this server would
// think that its peers are silent. A handshake that waits for the network needs no processor
// and does not count.
//
// Nobody gets more turns by connecting more often: first an origin is drawn at random, then
// its newest handshake goes on: that client is the least likely to have given up. Every
// second turn is for origins from which members have come before, if any of them waits.
// A handshake that has begun goes before all of them: if it timed out, its work would be wasted.
// Safe for concurrent use.
type line struct {
	mu      sync.Mutex
	free    int
	begun   []*turn  // of handshakes that have computed before, the oldest first
	waiting [2]crowd // handshakes of unknown origins, and of known ones
	next    int      // which of the two has the next turn
}

// crowd is the waiting handshakes, by origin. It has only origins with at least one.
type crowd struct {
	queues  []*queue
	origins map[string]*queue
}

type queue struct {
	origin string
	turns  []*turn // the latest last
}

// turn is a place in the line, guarded by line.mu.
type turn struct {
	given chan struct{} // closed when it is this one's
	left  bool          // nobody waits for this turn any more
}

func newLine(processors int) *line {
	return &line{free: processors, waiting: [2]crowd{{origins: map[string]*queue{}}, {origins: map[string]*queue{}}}}
}

// begin waits for a turn, or until the guest has gone.
func (l *line) begin(g *guest, begun bool) error {
	l.mu.Lock()
	if l.free > 0 {
		l.free--
		l.mu.Unlock()
		return nil
	}
	mine := &turn{given: make(chan struct{})}
	switch {
	case begun:
		l.begun = append(l.begun, mine)
	case g.known:
		l.waiting[1].add(g.origin, mine)
	default:
		l.waiting[0].add(g.origin, mine)
	}
	l.mu.Unlock()
	select {
	case <-mine.given:
		runtime.Gosched() // or a series of handshakes would inherit one time slice, ahead of all others
		return nil
	case <-g.gone:
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	select {
	case <-mine.given: // it came at the last moment
		l.passLocked()
	default:
		mine.left = true
	}
	return errGone
}

// end gives the turn to the next one.
func (l *line) end() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.passLocked()
}

func (l *line) passLocked() {
	for len(l.begun) > 0 {
		next := l.begun[0]
		if l.begun = l.begun[1:]; !next.left {
			close(next.given)
			return
		}
	}
	for range l.waiting {
		l.next = 1 - l.next
		for from := &l.waiting[l.next]; len(from.queues) > 0; {
			if next := from.draw(); !next.left {
				close(next.given)
				return
			}
		}
	}
	l.free++
}

func (c *crowd) add(origin string, t *turn) {
	q := c.origins[origin]
	if q == nil {
		q = &queue{origin: origin}
		c.origins[origin] = q
		c.queues = append(c.queues, q)
	}
	q.turns = append(q.turns, t)
}

// draw removes the next turn and returns it. There must be one.
func (c *crowd) draw() *turn {
	i := rand.IntN(len(c.queues))
	q := c.queues[i]
	last := len(q.turns) - 1
	next := q.turns[last]
	q.turns = q.turns[:last]
	if last == 0 {
		delete(c.origins, q.origin)
		c.queues[i] = c.queues[len(c.queues)-1]
		c.queues = c.queues[:len(c.queues)-1]
	}
	return next
}

// turnConn is a connection whose handshake needs a turn to compute. While it waits for the
// network, it gives its turn to others.
//
// Between begin and end only the handshake's goroutine uses it. After that it only passes
// reads and writes on.
// it is nothing but the connection.
type turnConn struct {
	*guest
	line  *line
	on    bool // begin was called, end was not
	turns int  // that it has had
	said  int  // bytes that came, until over
	over  bool // the handshake is over
}

// maxSaid is how many bytes a client may send in a handshake. With certificates of this
// cluster it sends about three thousand.
const maxSaid = 32 << 10

// maxTurns is how many turns an honest handshake needs. Further ones get no precedence.
const maxTurns = 8

var errHungUp = errors.New("the client closed the connection before its handshake began")

// begin waits for a turn. The first one fails if the client has given up meanwhile.
func (c *turnConn) begin() error {
	if err := c.line.begin(c.guest, c.turns > 0 && c.turns < maxTurns); err != nil {
		return err
	}
	c.on = true
	if c.turns++; c.turns == 1 && hasHungUp(c.guest.Conn) {
		return errHungUp
	}
	return nil
}

// end gives the turn back, if there is one.
func (c *turnConn) end() {
	if c.on {
		c.on = false
		c.line.end()
	}
}

// Read gives the turn back while it reads.
func (c *turnConn) Read(p []byte) (int, error) {
	n, err := c.without(c.guest.Read, p)
	if c.over {
		return n, err
	}
	if c.said += n; c.said > maxSaid {
		return 0, fmt.Errorf("the TLS handshake exceeds %d bytes", maxSaid)
	}
	return n, err
}

// Write gives the turn back while it writes.
func (c *turnConn) Write(p []byte) (int, error) { return c.without(c.guest.Write, p) }

func (c *turnConn) without(do func([]byte) (int, error), p []byte) (int, error) {
	if !c.on {
		return do(p)
	}
	c.end()
	n, err := do(p)
	if err != nil {
		return n, err // no turn is needed any more: there is nothing to compute
	}
	return n, c.begin()
}

// guestOf returns the guest of a connection that the API listener has handed out, or
// nil.
func guestOf(conn net.Conn) *guest {
	if secure, ok := conn.(interface{ NetConn() net.Conn }); ok {
		if c, ok := secure.NetConn().(*turnConn); ok {
			return c.guest
		}
	}
	return nil
}
