package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"net/netip"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/internal/budget"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
)

// WriteConfig is the settings of the write side.
type WriteConfig struct {
	// MaxBufferedBytes is the most that the memory budget has for large bodies.
	MaxBufferedBytes int64
	// MaxStateBytes is how large users may make the state, by fsm's View.Size; 0: there is
	// no bound. The setting of the leader counts.
	MaxStateBytes int64
	// EvictionGrace is what the default tolerations of new pods state.
	EvictionGrace time.Duration
	// MaxAtOnce is how many writes this replica gives to the leader at once. More of them
	// wait here, by their flows.
	MaxAtOnce int
	// BodyTimeout is how long a client may take for one part of a body. The first part
	// is 4 KB. Each later part is three times as large as all that came before it.
	BodyTimeout time.Duration
	// DecisionTimeout bounds the leader's work on one request, the proposal
	// included. It does not depend on the client's patience.
	DecisionTimeout time.Duration
	// MaxPlans is how often the leader plans a request anew because what it
	// depended on has changed meanwhile.
	MaxPlans int
	// Services is where their addresses and ports come from.
	Services resource.ServiceRanges
	// Rand draws UIDs, name suffixes and addresses. Nil means the system's
	// randomness. The Server is its only user once it is given.
	Rand *rand.Rand
}

// DefaultWriteConfig has every setting.
func DefaultWriteConfig() WriteConfig {
	return WriteConfig{
		MaxBufferedBytes: 64 << 20,
		MaxAtOnce:        512,
		BodyTimeout:      30 * time.Second,
		DecisionTimeout:  30 * time.Second,
		EvictionGrace:    time.Minute,
		MaxPlans:         32,
		Services:         resource.ServiceRanges{CIDR: netip.MustParsePrefix("10.43.0.0/16"), NodePortFirst: 30000, NodePortLast: 32767},
	}
}

// Validate names the first setting that is out of range.
func (c *WriteConfig) Validate() error {
	switch {
	case c.MaxBufferedBytes <= 0:
		return errors.New("api: MaxBufferedBytes must be positive")
	case c.MaxStateBytes < 0:
		return errors.New("api: MaxStateBytes must not be negative")
	case c.MaxAtOnce <= 0:
		return errors.New("api: MaxAtOnce must be positive")
	case c.BodyTimeout <= 0:
		return errors.New("api: BodyTimeout must be positive")
	case c.DecisionTimeout <= 0:
		return errors.New("api: DecisionTimeout must be positive")
	case c.MaxPlans <= 0:
		return errors.New("api: MaxPlans must be positive")
	}
	return c.Services.Validate()
}

// StateReserve is how large the state may become if its limit for users is so many bytes.
// Controllers need the rest to replace pods, and clients to renew their leases.
func StateReserve(limit int64) int64 { return stateReserve(limit) }

// forwardedHeaders are what the leader needs of a request's header. Nothing
// that could pass for an identity is among them.
var forwardedHeaders = []string{"Accept", "Content-Type", "User-Agent"}

// serveWrite is the receiving half of a write, on any replica: it buffers the
// body and has the leader handle the request, wherever that is. It is sent again
// under the same ID when a leader dies, so a client sees one effect and one answer.
func (s *Server) serveWrite(w http.ResponseWriter, r *http.Request, info requestInfo) {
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
			s.writeError(w, r, unavailable("", err))
			return
		}
	}
	received := len(body)
	obj, gvk := bodyObject(info)
	contentType, body, warnings, err := s.checkedBody(r, info, body, obj, gvk)
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	caller := identityFrom(r.Context())
	if grown := int64(len(body) - received); grown > firstBuffer { // YAML with aliases
		g, err := s.memory.requests.take(caller.Payer(), 2*grown)
		if err != nil {
			s.writeError(w, r, err)
			return
		}
		defer g.Release()
	}
	var reserved *budget.Grant // before the change is made, while a 429 is still true
	defer func() { reserved.Release() }()
	if size := s.leader.responseBytes(info, r.Header.Get("Accept"), contentType, body); size >= largeResponse {
		if err = authorize(); err == nil {
			reserved, err = s.memory.responses.wait(r.Context(), caller.Payer(), size)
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
	for _, name := range forwardedHeaders {
		if values := r.Header.Values(name); len(values) > 0 {
			req.Header[name] = values
		}
	}
	if contentType != "" {
		req.Header["Content-Type"] = []string{contentType}
	}
	resp, err := s.forwardInTurn(r.Context(), req)
	switch {
	case errors.Is(err, errNoTurn):
	case err != nil && errors.Is(r.Context().Err(), context.Canceled):
		err = r.Context().Err() // the client has gone; there is nobody to tell
	case err != nil && (errors.Is(err, wire.ErrAmbiguous) || r.Context().Err() != nil):
		// No Retry-After: client-go would send it again, as a new request.
		err = apierrors.NewTimeoutError(fmt.Sprintf("%s %s: timed out waiting for a leader, the change may or may not have been made", info.Verb, r.URL.Path), 0)
	case err != nil:
		err = unavailable(fmt.Sprintf("%s %s: ", info.Verb, r.URL.Path), err)
	case resp.NotLeader:
		err = unavailable("", errors.New("there is no leader at the moment"))
	}
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	if resp.Status < http.StatusMultipleChoices && info.renewsNode() {
		if _, err := s.cfg.Consensus.Heartbeat(r.Context(), info.Name); err != nil {
			s.logger.Warn("cannot record a Lease renewal as a heartbeat", "node", info.Name, "error", err)
		}
	}
	takeAudited(w, resp.Header)
	takeAnnotations(w, resp.Header)
	header := w.Header()
	contentType = typeJSON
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
	addWarnings(header, warnings)
	g := reserved
	reserved = nil
	s.writeReserved(w, r, resp.Status, contentType, resp.Body, g)
}

// errNoTurn is the answer to a write that nobody has begun with.
var errNoTurn = apierrors.NewTooManyRequests("the change was not made: timed out in the write queue", 1)

// forwardInTurn has the leader handle a write, among not too many others: so the log and
// the leader's handlers never have a long line in which somebody's many writes are first.
func (s *Server) forwardInTurn(ctx context.Context, req *wire.Request) (*wire.Response, error) {
	end, err := s.forwards.begin(ctx, clientFrom(ctx))
	if err != nil {
		return nil, errNoTurn
	}
	defer end()
	return s.cfg.Consensus.Forward(ctx, req)
}

// renewsNode says whether a write, if it succeeds, tells that a node is alive. The
// cluster's own agents say so in another way. Nodes that other programs run, such as a
// virtual kubelet, renew a lease as in Kubernetes.
func (i requestInfo) renewsNode() bool {
	return i.Kind != nil && i.Kind.Definition == nil && i.Kind.Resource == "leases" && i.Namespace == nodeLeaseNamespace && i.Name != "" &&
		(i.Verb == "update" || i.Verb == "patch") && !i.Query.Has("dryRun")
}

// unavailable is a 503 that clients may retry: nothing is known to have changed. It
// asks them to, unless the cause says that it will last.
func unavailable(what string, cause error) error {
	err := apierrors.NewServiceUnavailable(what + cause.Error())
	var c interface{ Lasting() bool }
	if !errors.As(cause, &c) || !c.Lasting() {
		err.ErrStatus.Details = apierrors.NewTimeoutError("", 1).ErrStatus.Details
	}
	return untouched{err}
}

// untouched is the error of a request that had no effect, and may go to another server.
type untouched struct{ *apierrors.StatusError }

func (u untouched) Unwrap() error { return u.StatusError }
