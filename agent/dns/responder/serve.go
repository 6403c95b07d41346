package responder

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"sync"
	"time"
)

const (
	// perSecond is how many questions a client may ask in the long run, burst how
	// many at once. The kernel drops the others before they cost anything here.
	perSecond = 5000
	burst     = 5000

	// maxConnections of all clients, and of each. All pods of a node together stay
	// below the first, so that none can take the others' place.
	maxConnections     = 2048
	maxConnectionsEach = 16
	// idleTime is how long a connection may wait for the next question, and for its
	// client to take an answer.
	idleTime = 10 * time.Second
)

// Sockets are where clients ask. Every client has a packet socket that only few
// share, so what one sends in excess is in nobody else's way.
type Sockets struct {
	Packets  []*net.UDPConn
	Listener *net.TCPListener // nil: another program has it
	files    []*os.File       // the same ones, kept open
}

func (s *Sockets) close() {
	for _, f := range s.files {
		_ = f.Close()
	}
}

// Serve answers until ctx ends, and returns when every question that was read
// has its answer.
func (r *Responder) Serve(ctx context.Context, s Sockets) error {
	defer s.close()
	var work sync.WaitGroup
	defer work.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	for _, c := range s.Packets {
		work.Go(func() { cancel(r.servePackets(ctx, c, &work)) })
	}
	if s.Listener != nil {
		streams := &streams{responder: r, clients: map[netip.Addr]int{}}
		work.Go(func() { cancel(streams.serve(ctx, s.Listener, &work)) })
	}
	<-ctx.Done()
	past := time.Unix(1, 0)
	for _, c := range s.Packets {
		_ = c.SetReadDeadline(past) // it fails for closed ones, which nobody reads
	}
	if s.Listener != nil {
		_ = s.Listener.SetDeadline(past)
	}
	if err := context.Cause(ctx); !errors.Is(err, context.Canceled) {
		return err
	}
	return nil
}

func (r *Responder) servePackets(ctx context.Context, c *net.UDPConn, work *sync.WaitGroup) error {
	buf := make([]byte, ownSize)
	p := pace{tokens: burst, last: time.Now()}
	for {
		n, from, err := c.ReadFromUDPAddrPort(buf)
		if ctx.Err() != nil && err != nil {
			return nil
		}
		if err != nil {
			return fmt.Errorf("read DNS queries: %w", err)
		}
		reply, later := r.answer(buf[:n], from.Addr().Unmap(), false)
		if later != nil {
			work.Go(func() { send(c, later(), from) })
		} else {
			send(c, reply, from)
		}
		if wait := p.spend(time.Now()); wait > 0 && ctx.Err() == nil {
			time.Sleep(wait)
		}
	}
}

// send does without an error: a client that is gone is none, and any other asks again.
func send(c *net.UDPConn, reply []byte, to netip.AddrPort) {
	if reply != nil {
		_, _ = c.WriteToUDPAddrPort(reply, to)
	}
}

// pace is how much a client may still ask.
type pace struct {
	tokens float64
	last   time.Time
}

// spend counts one question and returns how long not to read the next one.
func (p *pace) spend(now time.Time) time.Duration {
	p.tokens = min(burst, p.tokens+perSecond*now.Sub(p.last).Seconds()) - 1
	p.last = now
	if p.tokens >= 0 {
		return 0
	}
	return 10 * time.Millisecond
}

// streams are the connections over which clients ask.
type streams struct {
	responder *Responder

	mu      sync.Mutex
	total   int
	clients map[netip.Addr]int
}

func (s *streams) serve(ctx context.Context, l *net.TCPListener, work *sync.WaitGroup) error {
	for {
		c, err := l.AcceptTCP()
		if ctx.Err() != nil && err != nil {
			return nil
		}
		if errors.Is(err, net.ErrClosed) {
			return fmt.Errorf("accept connections: %w", err)
		}
		if err != nil {
			time.Sleep(10 * time.Millisecond) // too many descriptors, or a client that is gone
			continue
		}
		client := c.RemoteAddr().(*net.TCPAddr).AddrPort().Addr().Unmap()
		if !s.enter(client) {
			_ = c.Close()
			continue
		}
		work.Go(func() {
			defer s.leave(client)
			defer c.Close()
			stop := context.AfterFunc(ctx, func() { _ = c.SetReadDeadline(time.Unix(1, 0)) })
			defer stop()
			s.responder.serveStream(ctx, c, client)
		})
	}
}

func (s *streams) enter(client netip.Addr) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.total >= maxConnections || s.clients[client] >= maxConnectionsEach {
		return false
	}
	s.total++
	s.clients[client]++
	return true
}

func (s *streams) leave(client netip.Addr) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.total--
	if s.clients[client]--; s.clients[client] == 0 {
		delete(s.clients, client)
	}
}

// serveStream answers one question after the other, until the client has no more.
func (r *Responder) serveStream(ctx context.Context, c *net.TCPConn, client netip.Addr) {
	p := pace{tokens: burst, last: time.Now()}
	for c.SetDeadline(time.Now().Add(idleTime)) == nil && ctx.Err() == nil {
		msg, err := readFrame(c)
		if err != nil {
			return
		}
		reply, later := r.answer(msg, client, true)
		if later != nil {
			reply = later()
		}
		if reply == nil {
			return
		}
		if _, err := c.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(reply))), reply...)); err != nil {
			return
		}
		time.Sleep(p.spend(time.Now()))
	}
}
