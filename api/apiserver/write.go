package apiserver

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/apistatus"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/authn"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/budget"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/codec"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/read"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/request"
	"github.com/shepherd-project/shepherd/api/wire"
)

// forwardedHeaders are what the leader needs of a request's header. Nothing
// that could pass for an identity is among them.
var forwardedHeaders = []string{"Accept", "Content-Type", "User-Agent"}

// serveWrite is the receiving half of a write, on any replica: it buffers the body and forwards the
// request to the leader. After a failover it is resent under the same ID, so a client sees one effect
// and one response.
func (s *Server) serveWrite(w http.ResponseWriter, r *http.Request, info request.Info) {
	if err := s.forwardWrite(w, r, info); err != nil {
		s.writeError(w, r, err)
	}
}

// forwardWrite has the steps of a write, and holds its resources. If it returns an error, it has sent no response.
func (s *Server) forwardWrite(w http.ResponseWriter, r *http.Request, info request.Info) error {
	received, release, err := s.receiveBody(w, r, info)
	defer release()
	if err != nil {
		return err
	}
	if err := s.checkKind(r.Context(), info); err != nil {
		return err
	}
	done, err := s.forwarder.admit(r)
	if err != nil {
		return err
	}
	defer done()
	obj, gvk := codec.NewBody(info)
	contentType, body, warnings, err := s.checkedBody(r, info, received, obj, gvk)
	if err != nil {
		return err
	}
	growth, err := s.chargeGrowth(r.Context(), len(body)-len(received))
	if err != nil {
		return err
	}
	defer growth.Release()
	reserved, err := s.reserveResponse(r, info, contentType, body)
	if err != nil {
		return err
	}
	defer func() { reserved.Release() }()

	resp, err := s.forwarder.forward(r.Context(), leaderRequest(r, info, contentType, body))
	done()
	if err := forwardFailure(r, info, resp, err); err != nil {
		return err
	}
	s.recordLeaseRenewal(r.Context(), info, resp.Status)
	responseType := relayHeaders(w, resp)
	apistatus.AddWarnings(w.Header(), warnings)
	handedOver := reserved
	reserved = nil // writeReserved releases it
	s.writeReserved(w, r, resp.Status, responseType, resp.Body, handedOver)
	return nil
}

// checkKind refuses a write that must not go further for its kind.
func (s *Server) checkKind(ctx context.Context, info request.Info) error {
	if info.Kind.Codec != nil { // the estimate of the response compiles the schema
		return s.authorizeEarly(ctx, info)
	}
	return nil
}

// chargeGrowth charges the bytes that a body has gained in its conversion, as YAML with aliases does. The grant is
// nil for a few.
func (s *Server) chargeGrowth(ctx context.Context, grown int) (*budget.Grant, error) {
	if grown <= firstBufferBytes {
		return nil, nil
	}
	return s.memory.Requests.Charge(authn.FromContext(ctx).Payer(), 2*int64(grown))
}

// reserveResponse reserves memory for a large response before the change is made, while a 429 is still true. The
// grant is nil for a small one.
func (s *Server) reserveResponse(r *http.Request, info request.Info, contentType string, body []byte) (*budget.Grant, error) {
	size := s.writes.ResponseBytes(info, r.Header.Get("Accept"), contentType, body)
	if size < read.LargeResponseBytes {
		return nil, nil
	}
	ctx := r.Context()
	if err := s.authorizeEarly(ctx, info); err != nil {
		return nil, err
	}
	return s.memory.Responses.Wait(ctx, authn.FromContext(ctx).Payer(), size)
}

// leaderRequest returns what the leader gets of a request.
func leaderRequest(r *http.Request, info request.Info, contentType string, body []byte) *wire.Request {
	caller := authn.FromContext(r.Context())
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
	return req
}

// forwardFailure returns the client's error for the result of forwarder.forward, or nil if the leader has responded.
func forwardFailure(r *http.Request, info request.Info, resp *wire.Response, err error) error {
	ended := r.Context().Err()
	switch {
	case err == nil && resp.NotLeader:
		return apistatus.Unavailable("", errors.New("there is no leader at the moment"))
	case err == nil, errors.Is(err, errWriteQueueTimeout):
		return err
	case errors.Is(ended, context.Canceled):
		return ended // the client has gone; there is nobody to tell
	case errors.Is(err, wire.ErrAmbiguous), ended != nil:
		// No Retry-After: client-go would send it again, as a new request.
		return apierrors.NewTimeoutError(fmt.Sprintf("%s %s: the change may or may not have been made: %v", info.Verb, r.URL.Path, err), 0)
	}
	return apistatus.Unavailable(fmt.Sprintf("%s %s: ", info.Verb, r.URL.Path), err)
}

// recordLeaseRenewal counts the renewal of a node's Lease as a heartbeat.
func (s *Server) recordLeaseRenewal(ctx context.Context, info request.Info, status int) {
	if status >= http.StatusMultipleChoices || !info.RenewsNodeLease() {
		return
	}
	if _, err := s.cfg.Consensus.Heartbeat(ctx, info.Name); err != nil {
		s.logger.Warn("cannot record a Lease renewal as a heartbeat", "node", info.Name, "error", err)
	}
}

// relayHeaders takes the leader's headers that are for the audit log, and passes the others on. It returns the type of
// the response's body.
func relayHeaders(w http.ResponseWriter, resp *wire.Response) (contentType string) {
	takeAuditHeaders(w, resp.Header)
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
	return contentType
}
