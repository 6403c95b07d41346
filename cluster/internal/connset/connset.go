// Package connset tracks open connections, so that all of them can be closed at once.
package connset

import (
	"errors"
	"net"
	"sync"
)

// Set is a set of open connections. It is safe for concurrent use.
type Set struct {
	mu     sync.Mutex
	closed bool
	conns  map[net.Conn]struct{}
}

// New returns an empty set.
func New() *Set { return &Set{conns: make(map[net.Conn]struct{})} }

// Track adds the connection to the set. Closing the connection that it returns removes
// it again. That one has only the methods of net.Conn.
func (s *Set) Track(conn net.Conn) (net.Conn, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, errors.Join(net.ErrClosed, conn.Close())
	}
	s.conns[conn] = struct{}{}
	return &trackedConn{Conn: conn, set: s}, nil
}

// CloseAll closes every connection. From then on, Track closes each new one at once.
func (s *Set) CloseAll() {
	s.mu.Lock()
	s.closed = true
	conns := s.conns
	s.conns = make(map[net.Conn]struct{})
	s.mu.Unlock()
	for conn := range conns {
		_ = conn.Close() // it is being thrown away
	}
}

// Len is the number of open connections.
func (s *Set) Len() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.conns)
}

type trackedConn struct {
	net.Conn
	set *Set
}

// Close closes the connection and forgets it.
func (c *trackedConn) Close() error {
	c.set.mu.Lock()
	delete(c.set.conns, c.Conn)
	c.set.mu.Unlock()
	return c.Conn.Close()
}
