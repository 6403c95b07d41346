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

// maxForwards bounds the connections that one client has forwarded at once.
const maxForwards = 256

// dialPatience is how long a program may take to accept a connection.
const dialPatience = 10 * time.Second

var tunneler = websocket.Upgrader{
	Subprotocols: []string{"SPDY/3.1+" + portforward.PortForwardProtocolV1Name},
	CheckOrigin:  upgrader.CheckOrigin,
}

// servePorts forwards connections to ports of a pod. The client opens two streams
// for each: one for its data, and one on which it is told what went wrong.
func (s *Server) servePorts(w http.ResponseWriter, r *http.Request) {
	uid, leave, ok := s.enter(w, r)
	if !ok {
		return
	}
	defer leave()
	if websocket.IsWebSocketUpgrade(r) && !asksForTunnel(r) {
		s.serveChannels(w, r, uid)
		return
	}
	session, err := s.openTunnel(w, r)
	if err != nil {
		s.cfg.Logger.Debug("upgrade to forward ports", "error", err) // the client has its answer
		return
	}
	defer session.close()
	f := &forwards{session: session, pairs: map[string]*pair{}, dial: func(ctx context.Context, port uint16) (net.Conn, error) {
		return s.cfg.Runtime.Dial(ctx, uid, port)
	}}
	if err := f.run(); err != nil {
		s.cfg.Logger.Debug("port-forward ended", "pod", r.PathValue("pod"), "error", err)
	}
}

// openTunnel leaves HTTP for SPDY, or for SPDY inside of a WebSocket.
func (s *Server) openTunnel(w http.ResponseWriter, r *http.Request) (*session, error) {
	if !websocket.IsWebSocketUpgrade(r) {
		return upgradeSPDY(w, r, portforward.PortForwardProtocolV1Name, s.cfg.Beat)
	}
	ws, ok := s.upgrade(w, r, &tunneler)
	if !ok {
		return nil, errors.New("no WebSocket")
	}
	conn := portforward.NewTunnelingConnection("agent", ws)
	l := newLine(conn, conn)
	session, err := newSession(l, s.cfg.Beat)
	if err != nil {
		return nil, errors.Join(err, l.Close())
	}
	return session, nil
}

// forwards are the connections of one client.
type forwards struct {
	session *session
	dial    func(ctx context.Context, port uint16) (net.Conn, error)
	pairs   map[string]*pair // that lack a stream, by the request's ID
	wg      sync.WaitGroup
	running chan struct{}
}

// pair are the streams of one connection.
type pair struct {
	port        uint16
	data, error *spdystream.Stream
}

// run serves the client until it leaves, or sends what makes no sense.
func (f *forwards) run() error {
	f.running = make(chan struct{}, maxForwards)
	defer f.wg.Wait()
	defer f.session.close() // which ends them
	for {
		select {
		case stream := <-f.session.came:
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
		case <-f.session.line.gone.Done():
			return nil
		}
	}
}

// match finds the other stream of a connection; nil: it has not come yet.
func (f *forwards) match(stream *spdystream.Stream) (*pair, error) {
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
		p = &pair{port: uint16(port)}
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

func (f *forwards) forward(p *pair) {
	dial := func(ctx context.Context) (net.Conn, error) { return f.dial(ctx, p.port) }
	carry(f.session.line.gone, dial, p.data, p.data, func(why error) {
		if why != nil {
			f.end(p, why)
			return
		}
		// The program may have closed only its sending side: the client ends the other one.
		_, _ = p.data.Close(), p.error.Close() // or the client has gone
	})
	f.end(p, nil)
}

// carry connects, and passes bytes on until both sides have ended or the client has gone.
// end is called once, and must lead to the end of from.
func carry(gone context.Context, dial func(context.Context) (net.Conn, error), from io.Reader, to io.Writer, end func(why error)) {
	ctx, cancel := context.WithTimeout(gone, dialPatience)
	conn, err := dial(ctx)
	cancel()
	if err != nil {
		end(err)
		return
	}
	defer conn.Close()
	defer context.AfterFunc(gone, func() { conn.Close() })()
	sent := make(chan struct{})
	go func() {
		defer close(sent)
		_, _ = io.Copy(struct{ io.Writer }{conn}, from) // the program sees its end
		if c, ok := conn.(interface{ CloseWrite() error }); ok {
			_ = c.CloseWrite()
		}
		_, _ = io.Copy(io.Discard, from) // what it has refused must not block the client's other connections
	}()
	_, err = io.Copy(struct{ io.Writer }{to}, struct{ io.Reader }{conn})
	end(err)
	<-sent
}

// end tells the client that a connection is over, and why if that is not its doing.
func (f *forwards) end(p *pair, why error) {
	if why != nil {
		_, _ = fmt.Fprintf(p.error, "port %d: %v", p.port, why) // or the client has gone
	}
	for _, stream := range []*spdystream.Stream{p.data, p.error} {
		_ = stream.Close()
		f.session.forget(stream)
	}
}
