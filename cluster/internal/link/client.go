// Package link carries everything between servers except Raft's RPCs: HTTP/2 on one
// connection to each peer, a shared stream for forwarded requests, and upgrades to the
// protocols of pings and relays. The caller's dialer and listener encrypt and authenticate.
package link

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/internal/connset"
	"github.com/shepherd-project/shepherd/cluster/internal/task"
)

// healthCheck is how long a link may be silent before it is tested, and how long the test
// may take. A link that does not pass is closed, which ends every request on it.
const healthCheck = time.Second

// maxFrame is the largest HTTP/2 frame. Only whole frames end a link's silence, and a slow
// link would take longer than healthCheck for a large one.
const maxFrame = 16 << 10

func http2Config() *http.HTTP2Config {
	return &http.HTTP2Config{
		SendPingTimeout:               healthCheck,
		PingTimeout:                   healthCheck,
		WriteByteTimeout:              2 * healthCheck,
		MaxReadFrameSize:              maxFrame,
		MaxReceiveBufferPerConnection: 4<<20 - 1,
		MaxReceiveBufferPerStream:     4<<20 - 1,
	}
}

// ErrWrongServer is part of an error if the server that responds is not the one that was called.
var ErrWrongServer = errors.New("another server responds at its address")

// ErrNoConnection is part of an error if nothing can have been sent.
var ErrNoConnection = errors.New("cannot connect")

// Client holds one HTTP/2 connection to each peer. It is opened when it is first needed,
// and again after it broke. It is safe for concurrent use.
type Client struct {
	timeout time.Duration
	http    *http.Transport
	open    *connset.Set // so that Close ends all connections, also those that HTTP/2 does not know as open
	ctx     context.Context
	cancel  context.CancelFunc
	opened  atomic.Uint64 // see Connections

	mu      sync.Mutex
	closed  bool
	peers   map[string]*peerLink // by address
	streams map[string]*Stream   // by address
	wg      sync.WaitGroup       // dials and streams
}

// peerLink is one dial to a peer. Its result never changes, because a caller may read it after the next dial has begun.
type peerLink struct {
	dialed chan struct{}    // closed under Client.mu when conn or err is set
	conn   *http.ClientConn // nil while the dial runs, and if it has failed
	err    error
}

// broken says whether the dial has failed, or its connection has ended. The caller holds Client.mu.
func (p *peerLink) broken() bool {
	return p.err != nil || (p.conn != nil && p.conn.Err() != nil)
}

// NewClient returns a client that opens connections with dial, within the timeout.
func NewClient(dial func(context.Context, string) (net.Conn, error), timeout time.Duration) *Client {
	c := &Client{timeout: timeout, peers: make(map[string]*peerLink), streams: make(map[string]*Stream), open: connset.New()}
	c.ctx, c.cancel = context.WithCancel(context.Background())
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true) // without encryption in HTTP: the dialer encrypts
	c.http = &http.Transport{
		Protocols:          &protocols,
		DisableCompression: true,
		DialContext: func(ctx context.Context, _, address string) (net.Conn, error) {
			conn, err := dial(ctx, address)
			if err != nil {
				return nil, err
			}
			return c.open.Track(conn)
		},
		HTTP2: http2Config(),
	}
	return c
}

// get returns a usable connection to the address. Callers share one dial, which
// goes on when a caller gives up.
func (c *Client) get(ctx context.Context, address string) (*http.ClientConn, error) {
	c.mu.Lock()
	if c.closed {
		c.mu.Unlock()
		return nil, task.ErrStopped
	}
	p := c.peers[address]
	if p == nil || p.broken() {
		p = &peerLink{dialed: make(chan struct{})}
		c.peers[address] = p
		c.wg.Go(func() { c.connect(p, address) })
	}
	conn := p.conn
	c.mu.Unlock()
	if conn != nil {
		return conn, nil
	}
	select {
	case <-p.dialed:
		return p.conn, p.err
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func (c *Client) connect(p *peerLink, address string) {
	ctx, cancel := context.WithTimeout(c.ctx, c.timeout)
	defer cancel()
	conn, err := c.http.NewClientConn(ctx, "http", address)
	if err != nil {
		err = fmt.Errorf("%w: %w", ErrNoConnection, err)
	} else {
		c.opened.Add(1)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	p.conn, p.err = conn, err
	close(p.dialed)
}

// Connections counts the HTTP/2 connections that were ever opened. While it stays the same, all responses from an
// address come from one process.
func (c *Client) Connections() uint64 { return c.opened.Load() }

// RoundTrip sends a request to the server at the address in its URL.
func (c *Client) RoundTrip(req *http.Request) (*http.Response, error) {
	conn, err := c.get(req.Context(), req.URL.Host)
	if err != nil {
		if req.Body != nil {
			err = errors.Join(err, req.Body.Close())
		}
		return nil, err
	}
	return conn.RoundTrip(req)
}

// Close ends all connections and waits for running dials and streams.
func (c *Client) Close() {
	c.cancel()
	c.mu.Lock()
	c.closed = true
	var conns []*http.ClientConn
	for _, p := range c.peers {
		if p.conn != nil {
			conns = append(conns, p.conn)
		}
	}
	c.mu.Unlock()
	for _, conn := range conns {
		_ = conn.Close() // it is being thrown away
	}
	c.wg.Wait()
	c.open.CloseAll()
}

// Abort closes all connections and refuses new ones. Unlike Close, it waits for nothing.
func (c *Client) Abort() { c.open.CloseAll() }

// Call sends one request to the server at an address, and decodes the response.
func Call[R any](ctx context.Context, c *Client, address, path string, body []byte, decode func([]byte) (*R, error)) (*R, error) {
	data, err := c.Post(ctx, address, path, body)
	if err != nil {
		return nil, err
	}
	reply, err := decode(data)
	if err != nil {
		return nil, fmt.Errorf("response of %s on %s: %w", address, path, err)
	}
	return reply, nil
}

// Post sends one request to the server at an address, and returns the body of the response.
func (c *Client) Post(ctx context.Context, address, path string, body []byte) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+address+path, bytes.NewReader(body))
	if err != nil {
		return nil, fmt.Errorf("link to %s: %w", address, err)
	}
	if deadline, ok := ctx.Deadline(); ok {
		req.Header.Set(wire.HeaderTimeout, strconv.FormatInt(max(time.Until(deadline).Milliseconds(), 1), 10))
	}
	resp, err := c.RoundTrip(req)
	if err != nil {
		return nil, fmt.Errorf("link to %s: %w", address, err)
	}
	data, err := io.ReadAll(io.LimitReader(resp.Body, wire.MaxMessage+1))
	if cerr := resp.Body.Close(); err == nil {
		err = cerr
	}
	switch {
	case err != nil:
		return nil, fmt.Errorf("link to %s: %w", address, err)
	case resp.StatusCode == http.StatusNotFound:
		return nil, fmt.Errorf("link to %s: %s: unknown path %s", address, resp.Status, path)
	case resp.StatusCode != http.StatusOK:
		err = fmt.Errorf("link to %s: %s: %s", address, resp.Status, bytes.TrimSpace(data[:min(len(data), 512)]))
		return nil, wire.WithCause(err, wire.Cause(resp.Header.Get(wire.HeaderCause)))
	case len(data) > wire.MaxMessage:
		return nil, fmt.Errorf("link to %s: response is too large", address)
	}
	return data, nil
}
