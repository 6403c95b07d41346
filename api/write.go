package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"sync"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/internal/apistatus"
	"github.com/shepherd-project/shepherd/api/internal/authn"
	"github.com/shepherd-project/shepherd/api/internal/budget"
	"github.com/shepherd-project/shepherd/api/internal/codec"
	"github.com/shepherd-project/shepherd/api/internal/fairqueue"
	"github.com/shepherd-project/shepherd/api/internal/read"
	"github.com/shepherd-project/shepherd/api/internal/request"
	"github.com/shepherd-project/shepherd/api/wire"
)

// forwardedHeaders are what the leader needs of a request's header. Nothing
// that could pass for an identity is among them.
var forwardedHeaders = []string{"Accept", "Content-Type", "User-Agent"}

// headerStarved is in the responses of a leader that is short of CPU time. The receiving
// server removes it; one of an earlier release passes it on, which does no harm.
const headerStarved = "Shepherd-Starved"

// serveWrite is the receiving half of a write, on any replica: it buffers the body and forwards the
// request to the leader. After a failover it is resent under the same ID, so a client sees one effect
// and one response.
func (s *Server) serveWrite(w http.ResponseWriter, r *http.Request, info request.Info) {
	authorize := func() error { return s.authorizeEarly(r.Context(), info) }
	body, release, err := s.receiveBody(w, r, info)
	defer release()
	if err == nil && info.Kind.Codec != nil { // the estimate of the response compiles the schema
		err = authorize()
	}
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	if info.Kind.CheckLevel(s.cfg.Store.View()) != nil { // an older leader would only say 404
		if err := cmp.Or(s.readIndex(r.Context()), info.Kind.CheckLevel(s.cfg.Store.View())); err != nil {
			s.writeError(w, r, apistatus.Unavailable("", err))
			return
		}
	}
	done, err := s.admitWrite(r)
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	defer done()
	received := len(body)
	obj, gvk := codec.NewBody(info)
	contentType, body, warnings, err := s.checkedBody(r, info, body, obj, gvk)
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	caller := authn.FromContext(r.Context())
	if grown := int64(len(body) - received); grown > firstBufferBytes { // YAML with aliases
		g, err := s.memory.Requests.Charge(caller.Payer(), 2*grown)
		if err != nil {
			s.writeError(w, r, err)
			return
		}
		defer g.Release()
	}
	var reserved *budget.Grant // before the change is made, while a 429 is still true
	defer func() { reserved.Release() }()
	if size := s.writes.ResponseBytes(info, r.Header.Get("Accept"), contentType, body); size >= read.LargeResponseBytes {
		if err = authorize(); err == nil {
			reserved, err = s.memory.Responses.Wait(r.Context(), caller.Payer(), size)
		}
		if err != nil {
			s.writeError(w, r, err)
			return
		}
	}

	req := &wire.Request{
		Method: r.Method, Path: r.URL.Path, RawQuery: r.URL.RawQuery,
		Header: make(map[string][]string, len(forwardedHeaders)),
		Body:   body,
		User:   caller.User, UID: caller.UID, Groups: caller.Groups, Extra: caller.Extra, Node: caller.Node, Payer: caller.Payer(),
	}
	if request.IsPretty(info.Query) { // the leader goes by the query alone
		req.RawQuery = info.Query.Encode()
	}
	for _, name := range forwardedHeaders {
		if values := r.Header.Values(name); len(values) > 0 {
			req.Header[name] = values
		}
	}
	if contentType != "" {
		req.Header["Content-Type"] = []string{contentType}
	}
	resp, err := s.forwardQueued(r.Context(), req)
	done()
	switch {
	case errors.Is(err, errWriteQueueTimeout):
	case err != nil && errors.Is(r.Context().Err(), context.Canceled):
		err = r.Context().Err() // the client has gone; there is nobody to tell
	case err != nil && (errors.Is(err, wire.ErrAmbiguous) || r.Context().Err() != nil):
		// No Retry-After: client-go would send it again, as a new request.
		err = apierrors.NewTimeoutError(fmt.Sprintf("%s %s: the change may or may not have been made: %v", info.Verb, r.URL.Path, err), 0)
	case err != nil:
		err = apistatus.Unavailable(fmt.Sprintf("%s %s: ", info.Verb, r.URL.Path), err)
	case resp.NotLeader:
		err = apistatus.Unavailable("", errors.New("there is no leader at the moment"))
	}
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	if resp.Status < http.StatusMultipleChoices && info.RenewsNodeLease() {
		if _, err := s.cfg.Consensus.Heartbeat(r.Context(), info.Name); err != nil {
			s.logger.Warn("cannot record a Lease renewal as a heartbeat", "node", info.Name, "error", err)
		}
	}
	if resp.Header[headerStarved] != nil {
		delete(resp.Header, headerStarved)
		s.leaderStarved.Record()
	}
	takeAuditHeaders(w, resp.Header)
	takeAnnotations(w, resp.Header)
	header := w.Header()
	contentType = codec.TypeJSON
	for name, values := range resp.Header {
		if name == "Content-Type" && len(values) > 0 {
			contentType = values[0]
			continue
		}
		if name == "Warning" {
			values = append(header[name], values...)
		}
		header[http.CanonicalHeaderKey(name)] = values
	}
	apistatus.AddWarnings(header, warnings)
	g := reserved
	reserved = nil
	s.writeReserved(w, r, resp.Status, contentType, resp.Body, g)
}

// errWriteQueueTimeout is the response to a write that was never forwarded.
var errWriteQueueTimeout = apierrors.NewTooManyRequests("the change was not made: timed out in the write queue", 1)

// admitWrite waits for the throttle, before any work on the body. It drops a write whose client has
// left or whose deadline has passed. The caller must call done, and may do so again.
func (s *Server) admitWrite(r *http.Request) (done func(), err error) {
	ctx := r.Context()
	end, err := s.writeThrottle.Acquire(ctx, fairqueue.FromContext(ctx), fairqueue.Source{
		User: authn.FromContext(ctx).SenderName(), Conn: r.RemoteAddr,
		Pause: func() (resume, drop func()) {
			if s.cfg.PauseReads == nil {
				return nil, nil
			}
			return s.cfg.PauseReads(r)
		},
	})
	if err != nil {
		return nil, errWriteQueueTimeout
	}
	s.turnstile.Pass()
	if ctx.Err() != nil {
		end()
		return nil, apierrors.NewTimeoutError("the change was not made: the request timed out before it was forwarded", 0)
	}
	return sync.OnceFunc(end), nil
}

// forwardQueued forwards a write through the fair queue, so that one client's many writes cannot build
// a long backlog on the leader.
func (s *Server) forwardQueued(ctx context.Context, req *wire.Request) (*wire.Response, error) {
	end, err := s.forwardQueue.Acquire(ctx, fairqueue.FromContext(ctx))
	if err != nil {
		return nil, errWriteQueueTimeout
	}
	defer end()
	return s.cfg.Consensus.Forward(ctx, req)
}
