package link

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/internal/task"
)

// MaxStreamed is the largest request, in bytes, that goes over the shared stream to the
// leader. A larger one is sent on its own, so that others do not wait behind it.
const MaxStreamed = 256 << 10

// maxUnsent limits what waits to be sent on one stream, in bytes.
const maxUnsent = 32 << 20

// Stream carries requests to one server, see wire.LinkForwards. Requests that
// come while others are being sent go out together. The first failure ends the stream
// and all its calls; the next call opens a new stream. It is safe for concurrent use.
type Stream struct {
	client  *Client
	address string
	unsent  outbox

	mu    sync.Mutex
	err   error                    // why it has ended
	last  uint64                   // number that was given to a call
	calls map[uint64]chan<- result // those without a response; nil once the stream has ended
}

// result is what became of a call.
type result struct {
	response []byte
	err      error
}

// Stream returns the stream to a server.
func (c *Client) Stream(address string) (*Stream, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed {
		return nil, task.ErrStopped
	}
	if s := c.streams[address]; s != nil {
		return s, nil
	}
	s := &Stream{client: c, address: address, unsent: newOutbox(), calls: map[uint64]chan<- result{}}
	c.streams[address] = s
	c.wg.Go(s.run)
	return s, nil
}

// Forward sends an encoded request to the server at an address, and waits for the
// response until the context ends. Once leaderChanged is closed it waits only for the grace period.
func (c *Client) Forward(ctx context.Context, leaderChanged <-chan struct{}, grace func() time.Duration, address string, request []byte) (*wire.Response, error) {
	s, err := c.Stream(address)
	if err != nil {
		return nil, err
	}
	timeout := time.Minute
	if deadline, ok := ctx.Deadline(); ok {
		timeout = time.Until(deadline)
	}
	number, reply, err := s.begin(request, timeout)
	if err != nil {
		return nil, err
	}
	defer s.forget(number)
	var late <-chan time.Time
	for {
		select {
		case r := <-reply:
			return s.read(r)
		case <-ctx.Done():
			return nil, fmt.Errorf("link to %s: %w", address, ctx.Err())
		case <-c.ctx.Done():
			return nil, task.ErrStopped
		case <-leaderChanged:
			timer := time.NewTimer(grace())
			defer timer.Stop()
			leaderChanged, late = nil, timer.C
		case <-late:
			return nil, fmt.Errorf("link to %s: the leader changed: %w", address, context.Canceled)
		}
	}
}

func (s *Stream) read(r result) (*wire.Response, error) {
	if r.err != nil {
		return nil, r.err
	}
	resp, err := wire.DecodeResponse(r.response)
	if err != nil {
		return nil, fmt.Errorf("response of %s on %s: %w", s.address, wire.LinkForwards, err)
	}
	return resp, nil
}

func (s *Stream) begin(request []byte, timeout time.Duration) (uint64, <-chan result, error) {
	reply := make(chan result, 1)
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.err != nil {
		return 0, nil, s.err
	}
	s.last++
	call := wire.ForwardCall{Number: s.last, Timeout: timeout, Request: request}
	if !s.unsent.add(maxUnsent, func(b []byte) []byte { return wire.AppendForwardCall(b, call) }) {
		return 0, nil, fmt.Errorf("link to %s: send queue is full", s.address)
	}
	s.calls[s.last] = reply
	return s.last, reply, nil
}

// forget ends the wait for a response. The server is not told: it goes on.
func (s *Stream) forget(number uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.calls, number)
}

// run sends and receives until the stream breaks.
func (s *Stream) run() {
	err := s.exchange()
	if err == nil {
		err = io.ErrUnexpectedEOF
	}
	err = fmt.Errorf("link to %s: %w", s.address, err)
	s.client.mu.Lock()
	if s.client.streams[s.address] == s {
		delete(s.client.streams, s.address)
	}
	s.client.mu.Unlock()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.err = err
	for _, reply := range s.calls {
		reply <- result{err: err}
	}
	s.calls = nil
}

func (s *Stream) exchange() (err error) {
	ctx, cancel := context.WithCancel(s.client.ctx)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+s.address+wire.LinkForwards, &unsentReader{of: &s.unsent, done: ctx.Done(), close: cancel})
	if err != nil {
		return err
	}
	resp, err := s.client.RoundTrip(req)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, resp.Body.Close()) }()
	if resp.StatusCode != http.StatusOK {
		return errors.New(resp.Status)
	}
	in := bufio.NewReaderSize(resp.Body, 64<<10)
	for {
		reply, err := wire.ReadForwardAnswer(in)
		if err != nil {
			return err
		}
		s.mu.Lock()
		waiting := s.calls[reply.Number]
		delete(s.calls, reply.Number)
		s.mu.Unlock()
		if waiting != nil { // else its caller has gone away
			waiting <- result{response: reply.Response}
		}
	}
}

// unsentReader is the body of a request that never ends by itself. HTTP/2
// reads it whenever it can send.
type unsentReader struct {
	of    *outbox
	done  <-chan struct{} // closed by close
	close func()
	left  []byte
}

func (r *unsentReader) Read(p []byte) (int, error) {
	for len(r.left) == 0 {
		var ok bool
		if r.left, ok = r.of.take(r.done); !ok {
			return 0, io.ErrClosedPipe
		}
	}
	n := copy(p, r.left)
	r.left = r.left[n:]
	return n, nil
}

// Close ends a Read that waits. HTTP calls it when the stream has broken; nothing else
// tells of that while Read waits.
func (r *unsentReader) Close() error {
	r.close()
	return nil
}
