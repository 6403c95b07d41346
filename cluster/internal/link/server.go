package link

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"strconv"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/internal/connset"
)

// Server serves the links of other servers. The listener has checked that each peer is a
// server of this cluster.
type Server struct{ http *http.Server }

// NewServer returns a server for up to maxStreams concurrent requests on each link. Their
// contexts end with ctx.
func NewServer(ctx context.Context, handler http.Handler, maxStreams int, logger hclog.Logger) *Server {
	var protocols http.Protocols
	protocols.SetUnencryptedHTTP2(true)
	protocols.SetHTTP1(true) // for pings and relays, which begin as HTTP/1.1
	config := http2Config()
	config.MaxConcurrentStreams = maxStreams
	return &Server{&http.Server{
		Handler:     handler,
		Protocols:   &protocols,
		BaseContext: func(net.Listener) context.Context { return ctx },
		ErrorLog:    logger.StandardLogger(&hclog.StandardLoggerOptions{ForceLevel: hclog.Debug}),
		HTTP2:       config,
	}}
}

// Serve accepts links until the server is closed, and then returns nil. It adds their
// connections to open, because Close does not close upgraded ones.
func (s *Server) Serve(l net.Listener, open *connset.Set) error {
	if err := s.http.Serve(&trackedListener{l, open}); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}

// Close closes the listener and the links.
func (s *Server) Close() error { return s.http.Close() }

// trackedListener hides the type of its connections. HTTP would recognize a TLS
// connection and look there for a protocol that it knows.
type trackedListener struct {
	net.Listener
	open *connset.Set
}

// Accept waits for a peer's connection.
func (l *trackedListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return l.open.Track(conn)
}

// ReadRequest reads a request's body, or responds with the reason why it cannot.
func ReadRequest[R any](w http.ResponseWriter, r *http.Request, limit int64, decode func([]byte) (*R, error)) (*R, bool) {
	data, err := io.ReadAll(http.MaxBytesReader(w, r.Body, limit))
	if err != nil {
		http.Error(w, "read request: "+err.Error(), http.StatusBadRequest)
		return nil, false
	}
	msg, err := decode(data)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return nil, false
	}
	return msg, true
}

// Timeout is how long the sender of a request still waits for the response, but at
// most d.
func Timeout(r *http.Request, d time.Duration) time.Duration {
	ms, err := strconv.ParseInt(r.Header.Get(wire.HeaderTimeout), 10, 64)
	if err != nil || ms <= 0 || ms > d.Milliseconds() {
		return d
	}
	return time.Duration(ms) * time.Millisecond
}
