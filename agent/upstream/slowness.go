package upstream

import (
	"errors"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// maxDoublings keeps the default handshake timeout below the server's.
	maxDoublings = 2
	// slowMemory is how long a timeout counts, and how long each doubling lasts.
	slowMemory = 30 * time.Second
)

// slowness widens the timeouts while most servers miss them. The cluster is overloaded then, and
// each move to another server costs it a handshake and new watches. One hung server widens nothing.
// It is safe for concurrent use.
type slowness struct {
	mu        sync.Mutex
	missed    map[string]time.Time // the latest timeout, by server
	doublings int                  // at the time since
	since     time.Time
}

// miss records that one of so many servers has missed a timeout. A timeout that began before the
// latest doubling says nothing about the wider one.
func (s *slowness) miss(addr string, servers int, began, now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.missed == nil {
		s.missed = map[string]time.Time{}
	}
	s.missed[addr] = now
	for other, at := range s.missed {
		if now.Sub(at) > slowMemory {
			delete(s.missed, other)
		}
	}
	if len(s.missed) > servers/2 && !began.Before(s.since) {
		s.doublings, s.since = min(s.doublingsLocked(now)+1, maxDoublings), now
	}
}

// widen returns the timeout that applies now in place of d.
func (s *slowness) widen(d time.Duration, now time.Time) time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	return d << s.doublingsLocked(now)
}

func (s *slowness) doublingsLocked(now time.Time) int {
	return max(s.doublings-int(now.Sub(s.since)/slowMemory), 0)
}

// widen returns the timeout that applies now in place of a configured one.
func (p *Pool) widen(d time.Duration) time.Duration { return p.slowness.widen(d, time.Now()) }

// timedOut records that a server accepted a connection, and then missed a timeout.
func (p *Pool) timedOut(addr string, began time.Time) {
	if servers, _ := p.Servers(); slices.Contains(servers, addr) { // a seed may be another name of one
		p.slowness.miss(addr, len(servers), began, time.Now())
	}
}

// errNoPong begins with the words by which client-go knows an error after which it may repeat a read.
var errNoPong = errors.New("http2: client connection lost: no response to a ping")

// pingedConn applies the ping timeout, because that of package http cannot change. HTTP/2 sends a
// ping after PingInterval of silence, so a live server is never silent for longer than both.
type pingedConn struct {
	net.Conn
	pool   *Pool
	addr   string
	pinged atomic.Bool // HTTP/2 runs on the connection, and sends pings
}

// Read times the interval and the timeout separately, so that a pause of this process uses up only one.
func (c *pingedConn) Read(b []byte) (int, error) {
	if !c.pinged.Load() {
		return c.Conn.Read(b)
	}
	n, err := c.readWithin(b, c.pool.cfg.PingInterval)
	if !errors.Is(err, os.ErrDeadlineExceeded) {
		return n, err
	}
	began := time.Now()
	if n, err = c.readWithin(b, c.pool.widen(c.pool.cfg.PingTimeout)); errors.Is(err, os.ErrDeadlineExceeded) {
		c.pool.timedOut(c.addr, began)
		c.pool.endLocal(c.addr)
		err = errNoPong
	}
	return n, err
}

func (c *pingedConn) readWithin(b []byte, d time.Duration) (int, error) {
	if err := c.SetReadDeadline(time.Now().Add(d)); err != nil {
		return 0, err
	}
	return c.Conn.Read(b)
}
