package remote

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"sync"
	"time"

	"github.com/moby/spdystream"
	"github.com/moby/spdystream/spdy"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/remotecommand"
	"k8s.io/streaming/pkg/httpstream"

	"github.com/shepherd-project/shepherd/agent/runtime"
)

// statusPrefix opens the JSON of a process's status before the process starts. Clients of SPDY
// take an empty status for success, also when the connection broke. An unfinished one is an
// error, in which they quote this text; in a finished one they ignore the field.
const statusPrefix = `{"ifCutOff":"the connection to the server or node was lost, and the output is incomplete",`

// spdyInput distinguishes the end of a client's input from a lost connection.
type spdyInput struct {
	stream io.Reader
	ctx    context.Context
}

func (i spdyInput) Read(p []byte) (int, error) {
	n, err := i.stream.Read(p)
	if err != nil && i.ctx.Err() != nil {
		err = io.ErrUnexpectedEOF
	}
	return n, err
}

// openSPDY waits for one stream of each type that the client has wanted.
func (s *Server) openSPDY(w http.ResponseWriter, r *http.Request, o streamOptions) (*client, bool) {
	session, err := upgradeSPDY(w, r, remotecommand.StreamProtocolV4Name, s.cfg.Beat)
	if err != nil {
		s.cfg.Logger.Debug("upgrade to SPDY", "error", err) // the error response was sent
		return nil, false
	}
	streams, err := session.awaitStreams(o)
	if err == nil {
		_, err = io.WriteString(streams[corev1.StreamTypeError], statusPrefix)
	}
	if err != nil {
		s.cfg.Logger.Debug("a client did not open its streams", "error", err)
		session.close()
		return nil, false
	}
	c := &client{options: o, ctx: session.transport.ctx, close: session.close, sizes: make(chan runtime.Winsize, 1)}
	if in := streams[corev1.StreamTypeStdin]; in != nil {
		c.stdin = spdyInput{in, c.ctx}
	}
	if out := streams[corev1.StreamTypeStdout]; out != nil {
		c.stdout = out
	}
	if out := streams[corev1.StreamTypeStderr]; out != nil {
		c.stderr = out
	}
	if sizes := streams[corev1.StreamTypeResize]; sizes != nil {
		go c.readSizes(sizes)
	}
	c.finish = func(status *metav1.Status) {
		text, err := json.Marshal(status)
		if err == nil {
			_, err = streams[corev1.StreamTypeError].Write(text[1:])
		}
		for name, stream := range streams {
			switch name {
			case corev1.StreamTypeStdin:
				go func() { _, _ = io.Copy(io.Discard, stream) }() // unread input would hide the disconnect
			case corev1.StreamTypeResize:
			default:
				err = errors.Join(err, stream.Close())
			}
		}
		if err == nil {
			waitFor(session.CloseChan(), hangUpTimeout)
		}
	}
	return c, true
}

// session is a client's connection with the streams that it has opened.
type session struct {
	*spdystream.Connection
	transport  *spdyConn
	newStreams chan *spdystream.Stream

	mu      sync.Mutex
	streams map[*spdystream.Stream]bool // not yet reset; guarded by mu
}

// upgradeSPDY upgrades the request to SPDY.
func upgradeSPDY(w http.ResponseWriter, r *http.Request, protocol string, pingInterval time.Duration) (*session, error) {
	if _, err := httpstream.Handshake(r, w, []string{protocol}); err != nil {
		return nil, err
	}
	transport, err := hijackSPDY(w, r)
	if err != nil {
		return nil, err
	}
	s, err := newSession(transport, pingInterval)
	if err != nil {
		return nil, errors.Join(err, transport.Close())
	}
	return s, nil
}

// newSession serves SPDY on the transport until that ends.
func newSession(transport *spdyConn, pingInterval time.Duration) (*session, error) {
	conn, err := spdystream.NewConnectionWithOptions(transport, true,
		spdy.WithMaxControlFramePayloadSize(maxFrame), spdy.WithMaxHeaderFieldSize(4<<10), spdy.WithMaxHeaderCount(32))
	if err != nil {
		return nil, err
	}
	s := &session{Connection: conn, transport: transport, newStreams: make(chan *spdystream.Stream, 8), streams: map[*spdystream.Stream]bool{}}
	go conn.Serve(s.acceptStream)
	go func() { <-conn.CloseChan(); transport.cancel() }() // Serve waits longer: for data that nobody reads
	go s.keepAlive(pingInterval)
	return s, nil
}

// acceptStream queues a new stream. It blocks while the queue is full, because a client would wait forever
// for a dropped stream.
func (s *session) acceptStream(stream *spdystream.Stream) {
	if stream.SendReply(http.Header{}, false) != nil {
		return // the connection has ended
	}
	s.mu.Lock()
	s.streams[stream] = true
	s.mu.Unlock()
	select {
	case s.newStreams <- stream:
	case <-s.transport.ctx.Done():
	}
}

// resetStream aborts a stream, and discards its data in flight.
func (s *session) resetStream(stream *spdystream.Stream) {
	s.mu.Lock()
	delete(s.streams, stream)
	s.mu.Unlock()
	_ = stream.Reset() // or the connection has ended
}

// close hangs up. Streams with data that nobody reads would hold the connection's
// goroutines, so all of them end.
func (s *session) close() {
	_ = s.transport.Close() // nothing unsent is owed to the client
	s.mu.Lock()
	streams := s.streams
	s.streams = map[*spdystream.Stream]bool{}
	s.mu.Unlock()
	for stream := range streams {
		_ = stream.Reset() // the connection is closed, so only the local effect matters
	}
}

// keepAlive pings the client periodically. A failed write cancels the transport's context.
func (s *session) keepAlive(interval time.Duration) {
	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		select {
		case <-tick.C:
			if s.transport.ping() != nil {
				return
			}
		case <-s.transport.ctx.Done():
			return
		}
	}
}

// awaitStreams waits until the client has opened all streams that it requested.
func (s *session) awaitStreams(o streamOptions) (map[string]*spdystream.Stream, error) {
	wanted := map[string]bool{
		corev1.StreamTypeError: true, corev1.StreamTypeStdin: o.stdin, corev1.StreamTypeStdout: o.stdout,
		corev1.StreamTypeStderr: o.stderr, corev1.StreamTypeResize: o.tty,
	}
	missing := 0
	for _, yes := range wanted {
		if yes {
			missing++
		}
	}
	streams := map[string]*spdystream.Stream{}
	timeout := time.NewTimer(streamCreationTimeout)
	defer timeout.Stop()
	for ; missing > 0; missing-- {
		select {
		case stream := <-s.newStreams:
			name := stream.Headers().Get(corev1.StreamType)
			if !wanted[name] || streams[name] != nil {
				return nil, fmt.Errorf("a stream of type %q was not expected", name)
			}
			streams[name] = stream
		case <-s.CloseChan():
			return nil, net.ErrClosed
		case <-timeout.C:
			return nil, fmt.Errorf("%d streams are missing", missing)
		}
	}
	return streams, nil
}

// waitFor waits until the channel is closed, or the timeout has passed.
func waitFor[T any](done <-chan T, timeout time.Duration) {
	t := time.NewTimer(timeout)
	defer t.Stop()
	select {
	case <-done:
	case <-t.C:
	}
}
