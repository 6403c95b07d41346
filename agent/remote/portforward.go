package remote

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"sync"
	"time"

	"github.com/gorilla/websocket"
	"github.com/moby/spdystream"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/client-go/tools/portforward"
)

// maxForwards limits the connections that one client has forwarded at once.
const maxForwards = 256

// dialTimeout is how long a program may take to accept a connection.
const dialTimeout = 10 * time.Second

var tunnelUpgrader = websocket.Upgrader{
	Subprotocols: []string{"SPDY/3.1+" + portforward.PortForwardProtocolV1Name},
	CheckOrigin:  upgrader.CheckOrigin,
}

// servePorts forwards connections to ports of a pod. The client opens two streams
// for each: a data stream and an error stream.
func (s *Server) servePorts(w http.ResponseWriter, r *http.Request) {
	uid, release, ok := s.admit(w, r)
	if !ok {
		return
	}
	defer release()
	if websocket.IsWebSocketUpgrade(r) && !asksForTunnel(r) {
		s.serveChannels(w, r, uid)
		return
	}
	session, err := s.openTunnel(w, r)
	if err != nil {
		s.cfg.Logger.Debug("upgrade to forward ports", "error", err) // the error response was sent
		return
	}
	defer session.close()
	f := &portForwarder{session: session, pairs: map[string]*streamPair{}, dial: func(ctx context.Context, port uint16) (net.Conn, error) {
		return s.cfg.Runtime.Dial(ctx, uid, port)
	}}
	if err := f.run(); err != nil {
		s.cfg.Logger.Debug("port-forward ended", "pod", r.PathValue("pod"), "error", err)
	}
}

// openTunnel upgrades to SPDY, or to SPDY tunneled in a WebSocket.
func (s *Server) openTunnel(w http.ResponseWriter, r *http.Request) (*session, error) {
	if !websocket.IsWebSocketUpgrade(r) {
		return upgradeSPDY(w, r, portforward.PortForwardProtocolV1Name, s.cfg.Beat)
	}
	ws, ok := s.upgrade(w, r, &tunnelUpgrader)
	if !ok {
		return nil, errors.New("no WebSocket")
	}
	conn := portforward.NewTunnelingConnection("agent", ws)
	transport := newSPDYConn(conn, conn)
	session, err := newSession(transport, s.cfg.Beat)
	if err != nil {
		return nil, errors.Join(err, transport.Close())
	}
	return session, nil
}

// portForwarder serves the forwarded connections of one client.
type portForwarder struct {
	session *session
	dial    func(ctx context.Context, port uint16) (net.Conn, error)
	pairs   map[string]*streamPair // that lack a stream, by the request's ID
	wg      sync.WaitGroup
	running chan struct{}
}

// streamPair holds the two streams of a forwarded connection.
type streamPair struct {
	port        uint16
	data, error *spdystream.Stream
}

// run serves the client until it disconnects or violates the protocol.
func (f *portForwarder) run() error {
	f.running = make(chan struct{}, maxForwards)
	defer f.wg.Wait()
	defer f.session.close() // which ends them
	for {
		select {
		case stream := <-f.session.newStreams:
			p, err := f.match(stream)
			if err != nil {
				return err
			}
			if p == nil {
				continue
			}
			select {
			case f.running <- struct{}{}:
				f.wg.Go(func() { defer func() { <-f.running }(); f.forward(p) })
			default:
				f.end(p, fmt.Errorf("more than %d connections at once", maxForwards))
			}
		case <-f.session.transport.ctx.Done():
			return nil
		}
	}
}

// match finds the other stream of a connection; nil: it has not come yet.
func (f *portForwarder) match(stream *spdystream.Stream) (*streamPair, error) {
	h := stream.Headers()
	port, err := strconv.ParseUint(h.Get(corev1.PortHeader), 10, 16)
	if err != nil || port == 0 {
		return nil, fmt.Errorf("%q is not a port", h.Get(corev1.PortHeader))
	}
	id := h.Get(corev1.PortForwardRequestIDHeader)
	p := f.pairs[id]
	if p == nil {
		if len(f.pairs) >= maxForwards {
			return nil, errors.New("too many unpaired port-forward streams")
		}
		p = &streamPair{port: uint16(port)}
		f.pairs[id] = p
	}
	switch kind := h.Get(corev1.StreamType); {
	case kind == corev1.StreamTypeData && p.data == nil:
		p.data = stream
	case kind == corev1.StreamTypeError && p.error == nil:
		p.error = stream
	default:
		return nil, fmt.Errorf("a stream of type %q was not expected", kind)
	}
	if p.data == nil || p.error == nil {
		return nil, nil
	}
	delete(f.pairs, id)
	return p, nil
}

func (f *portForwarder) forward(p *streamPair) {
	dial := func(ctx context.Context) (net.Conn, error) { return f.dial(ctx, p.port) }
	proxyConn(f.session.transport.ctx, dial, p.data, p.data, func(cause error) {
		if cause != nil {
			f.end(p, cause)
			return
		}
		// The program may have closed only its sending side: the client ends the other one.
		_, _ = p.data.Close(), p.error.Close() // or the client has gone
	})
	f.end(p, nil)
}

// proxyConn dials, and copies in both directions until both have ended or the client disconnects. It calls
// end once, which must cause from to reach its end.
func proxyConn(clientCtx context.Context, dial func(context.Context) (net.Conn, error), from io.Reader, to io.Writer, end func(cause error)) {
	ctx, cancel := context.WithTimeout(clientCtx, dialTimeout)
	conn, err := dial(ctx)
	cancel()
	if err != nil {
		end(err)
		return
	}
	defer conn.Close()
	defer context.AfterFunc(clientCtx, func() { conn.Close() })()
	sent := make(chan struct{})
	go func() {
		defer close(sent)
		_, _ = io.Copy(struct{ io.Writer }{conn}, from) // on an error too, the program sees EOF
		if c, ok := conn.(interface{ CloseWrite() error }); ok {
			_ = c.CloseWrite()
		}
		_, _ = io.Copy(io.Discard, from) // unread input must not block the client's other connections
	}()
	_, err = io.Copy(struct{ io.Writer }{to}, struct{ io.Reader }{conn})
	end(err)
	<-sent
}

// end reports cause to the client, if there is one, and closes both streams.
func (f *portForwarder) end(p *streamPair, cause error) {
	if cause != nil {
		_, _ = fmt.Fprintf(p.error, "port %d: %v", p.port, cause) // or the client has gone
	}
	for _, stream := range []*spdystream.Stream{p.data, p.error} {
		_ = stream.Close()
		f.session.resetStream(stream)
	}
}
