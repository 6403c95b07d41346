package apiserver

import (
	"context"
	"net/http"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/authn"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/connect"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/fairqueue"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/request"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/response"
)

// Estimates, in bytes.
const (
	requestBytes = 20 << 10  // goroutines, stream and parsed request
	tunnelBytes  = 384 << 10 // the first receive window and copy buffers of a stream from an agent or extension
	metricsBytes = 4 << 20
	profileBytes = 16 << 20
	pageBytes    = 4 * connect.MaxHTMLToken // of a proxied page whose links are rewritten
	// BodyWindow is the most that the HTTP server may buffer of a body that has not been read.
	BodyWindow = 256 << 10
)

// inFlightBytes estimates what a request takes before its handler allocates anything large.
func inFlightBytes(r *http.Request) int64 {
	const headerEntry, parsedQuery = 64, 16 // bytes, and a factor
	bytes := int64(requestBytes + 2*len(r.URL.Path) + parsedQuery*len(r.URL.RawQuery))
	for name, values := range r.Header {
		for _, value := range values {
			bytes += int64(headerEntry + len(name) + len(value))
		}
	}
	if connect.IsWebSocket(r) {
		bytes += response.SocketBytes
	}
	body := r.ContentLength
	if body < 0 {
		body = BodyWindow
	}
	return bytes + min(body, BodyWindow) + 2*min(body, fairqueue.LargeBodyBytes)
}

// authorizeEarly keeps a forbidden write from reserving memory on the server that forwards it. The
// leader still decides. This replica may lack a new role, so it refuses only once it is up to date.
func (s *Server) authorizeEarly(ctx context.Context, info request.Info) error {
	if s.authz.Authorize(s.cfg.Store.View(), authn.FromContext(ctx), info) == nil {
		return nil
	}
	if err := s.readIndex(ctx); err != nil {
		return err
	}
	return s.authz.Authorize(s.cfg.Store.View(), authn.FromContext(ctx), info)
}

// serveReserved runs a handler that builds its whole response of about that size, and sends it.
func (s *Server) serveReserved(w http.ResponseWriter, r *http.Request, payer string, bytes int64, next http.Handler) {
	g, err := s.memory.Responses.Wait(r.Context(), payer, bytes)
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	defer g.Release()
	next.ServeHTTP(s.withWriteTimeout(w), r)
}

// ExportHandler charges a handler that streams the whole state to the memory budget. A slow client
// keeps that state in memory while it is being replaced, so its size is reserved. Large exports
// run one at a time.
func (s *Server) ExportHandler(next http.HandlerFunc) http.HandlerFunc {
	const buffers = 1 << 20
	return func(w http.ResponseWriter, r *http.Request) {
		id, known := s.cfg.Authenticate(r)
		if !known || !id.IsAdmin() {
			next(w, r) // it refuses
			return
		}
		g, err := s.memory.Exports.Wait(r.Context(), "export", inFlightBytes(r)+buffers+s.cfg.Store.View().Size())
		if err != nil {
			s.writeError(w, r, err)
			return
		}
		defer g.Release()
		next(s.withWriteTimeout(w), r)
	}
}
