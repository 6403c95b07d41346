package api

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"runtime/debug"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	utilnet "k8s.io/apimachinery/pkg/util/net"

	"github.com/shepherd-project/shepherd/api/admission"
	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/token"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

// leaderConfig is what a handler needs. Only Tokens and StorageQuota may be nil.
type leaderConfig struct {
	Store   *fsm.Store
	Index   *index.Index
	Decoder *resource.Decoder
	Leader  proposer
	Logger  hclog.Logger
	Panics  prometheus.Counter

	// Parse routes a forwarded request.
	Parse      func(method, path string, query url.Values) (requestInfo, *apierrors.StatusError)
	Authorizer *accessControl
	Admission  *admission.Chain
	Tokens     *token.Authority
	Source     *readSource
	// Rand draws UIDs, name suffixes and addresses. It must be safe for concurrent use.
	Rand     resource.Source
	Services *resource.ServiceRanges

	Memory     *memoryBudget
	Classifier classifier
	Queue      *turns // limits concurrent decoding of large bodies
	Turnstile  turnstile

	// The limits are described in the configuration of package api.
	StorageQuota    *atomic.Int64
	MaxStateBytes   int64
	MaxRequestBytes int64
	MaxAtOnce       int
	MaxPlans        int
	DecisionTimeout time.Duration
}

// proposer is the leader's side of consensus.
type proposer interface {
	Leadership() (term uint64, leading bool)
	Propose(context.Context, fsm.Command) (fsm.Result, error)
	Now() time.Time
}

// writeHandler plans and proposes forwarded writes. It is safe for concurrent use.
type writeHandler struct {
	cfg        leaderConfig
	counters   counterQueues
	allowances *allowances
}

// newWriteHandler returns a handler. It starts no goroutine.
func newWriteHandler(cfg leaderConfig) *writeHandler {
	return &writeHandler{cfg: cfg, allowances: newAllowances()}
}

func (s *writeHandler) now() time.Time { return s.cfg.Leader.Now() }

// HandleForwarded is the leader's half of a write: it authorises, decides and
// proposes, and answers a request that was applied before with what it did
// then. On a replica that does not lead in the copy's term, the answer is
// Response.NotLeader. There must be one call for a request at a time, and none
// for an earlier copy once a later one was answered.
//
// A context that ends does not take a proposal back.
func (s *writeHandler) HandleForwarded(ctx context.Context, req *wire.Request) (resp *wire.Response) {
	if deadline, ok := ctx.Deadline(); !ok || time.Until(deadline) > s.cfg.DecisionTimeout {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, s.cfg.DecisionTimeout)
		defer cancel()
	}
	defer func() {
		if p := recover(); p != nil {
			s.cfg.Panics.Inc()
			s.cfg.Logger.Error("panic in a write", "method", req.Method, "path", req.Path, "panic", p, "stack", string(debug.Stack()))
			resp = s.finalResponse(req, apierrors.NewInternalError(fmt.Errorf("panic: %v", p)))
		}
	}()
	resp = s.handleWrite(ctx, fsm.RequestID{Nonce: req.Nonce, Birth: req.Birth}, req)
	if len(resp.Body) > maxAnswer {
		return s.finalResponse(req, apierrors.NewInternalError(fmt.Errorf("the response would have %d bytes, limit is %d; read the object to see what was done", len(resp.Body), maxAnswer)))
	}
	return resp
}

// maxAnswer bounds the body of an answer, in bytes: a larger one would break the
// link to the server that waits for it, and the other requests on it.
const maxAnswer = wire.MaxMessage - 1<<20

// handleWrite takes a request apart and runs its decision to an outcome.
func (s *writeHandler) handleWrite(ctx context.Context, id fsm.RequestID, req *wire.Request) *wire.Response {
	w, err := s.newWrite(id, req)
	if err != nil {
		return s.errorResponse(req, err)
	}
	w.ctx = ctx
	if _, ok := negotiate(w.header("Accept"), shapesObject); !ok {
		return s.errorResponse(req, errNotAcceptable(acceptedTypes))
	}
	if err := s.allowances.spend(w.caller.Node, w.info, len(req.Body), s.now()); err != nil {
		return s.errorResponse(req, err)
	}
	if w.info.Verb == "deletecollection" {
		return s.runCollection(ctx, w)
	}
	g, err := w.reserveWork(ctx)
	if err != nil {
		return s.refusedForMemory(w, err)
	}
	defer g.Release()
	return s.runWrite(ctx, w)
}

// refusedForMemory answers a write that got no memory, or may have none. The refusal says that nothing
// was changed, so it is given only if no earlier copy of the request was applied.
func (s *writeHandler) refusedForMemory(w *write, refusal error) *wire.Response {
	if term, leading := s.cfg.Leader.Leadership(); !leading || term != w.req.Term {
		return &wire.Response{NotLeader: true, Untouched: true}
	}
	v := s.cfg.Store.View()
	if outcome, applied := v.Outcome(w.id); applied {
		return w.replay(v, outcome.Objects)
	}
	if v.Expired(w.id) {
		return s.forgotten(w)
	}
	return s.errorResponse(w.req, refusal)
}

// runWrite decides and proposes until there is an outcome. Each round looks up
// the request's own outcome in the view that the decision reads: a proposal of
// an earlier round, or of an earlier leader, counts once.
func (s *writeHandler) runWrite(ctx context.Context, w *write) *wire.Response {
	defer w.leaveQueues()
	for round := 0; round < s.cfg.MaxPlans; round++ {
		term, leading := s.cfg.Leader.Leadership()
		if !leading || term != w.req.Term {
			return &wire.Response{NotLeader: true, Untouched: true}
		}
		v, p, err := s.planInTurn(ctx, w)
		switch {
		case v == nil:
			return s.finalResponse(w.req, apierrors.NewTimeoutError("the change was not made: timed out in the queue for large requests", 1))
		case err != nil:
			resp := s.errorResponse(w.req, err)
			addNotes(resp.Header, w.admissionWarnings, w.annotations)
			return resp
		case p == nil:
			if outcome, ok := v.Outcome(w.id); ok {
				return w.replay(v, outcome.Objects)
			}
			return s.forgotten(w)
		}
		if len(p.ops) == 0 || w.options.dryRun {
			return w.respond(w.preview(p), false)
		}
		if stale, err := w.awaitTurn(ctx, v, p); err != nil {
			return s.finalResponse(w.req, err)
		} else if stale {
			round-- // waiting is not a conflict
			continue
		}
		result, err := s.cfg.Leader.Propose(ctx, fsm.Command{ID: w.id, Term: term, Pre: p.pre, Ops: p.ops})
		switch {
		case err != nil && (ctx.Err() != nil || errors.Is(err, context.DeadlineExceeded)):
			// The command may still be applied in this term. To send the request again
			// would not help: another copy could not find out in time either.
			return s.errorResponse(w.req, apierrors.NewTimeoutError("timed out waiting for the commit: the change may or may not have been made", 0))
		case err != nil:
			// If it may have been applied, the resend finds out.
			s.cfg.Logger.Debug("proposal failed", "method", w.req.Method, "path", w.req.Path, "error", err)
			return &wire.Response{NotLeader: true, Untouched: !errors.Is(err, wire.ErrAmbiguous)}
		}
		switch result.Code {
		case fsm.OK:
			if result.Duplicate {
				return w.replay(s.cfg.Store.View(), result.Objects)
			}
			verb := p.ops[0].Verb
			return w.respond(outcome{objects: result.Objects, gone: verb == fsm.Delete, created: verb == fsm.Create}, true)
		case fsm.StaleTerm:
			return &wire.Response{NotLeader: true, Untouched: true}
		case fsm.Expired:
			if !w.waited {
				return s.forgotten(w)
			}
		case fsm.Conflict:
			w.conflict(p, result.FailedKey)
			s.cfg.Logger.Debug("retrying after a conflict", "method", w.req.Method, "path", w.req.Path, "key", result.FailedKey, "detail", result.Detail)
		default:
			return s.errorResponse(w.req, apierrors.NewInternalError(fmt.Errorf("the command was refused as %s: %s %s", result.Code, result.FailedKey, result.Detail)))
		}
	}
	return s.errorResponse(w.req, apierrors.NewConflict(w.info.groupResource(), w.info.Name,
		fmt.Errorf("the object or one of its dependencies was modified concurrently %d times in a row", s.cfg.MaxPlans)))
}

// planInTurn decides a write in the newest state, which it returns. Without an
// error there is no plan if that state knows the request already, or cannot know
// it any more. There is no state if the context has ended before it was the
// client's turn.
func (s *writeHandler) planInTurn(ctx context.Context, w *write) (*fsm.View, *plan, error) {
	s.cfg.Turnstile.pass()
	c, _ := s.cfg.Classifier.classify(w.caller, w.info, w.payer(), 0)
	end, err := s.cfg.Queue.beginForBody(ctx, c, w.effort())
	if err != nil {
		return nil, nil, err
	}
	w.turn = end
	defer w.turn.release()
	v := s.cfg.Store.View()
	if w.waited && v.Expired(w.id) {
		// A webhook has outlasted the outcome table, and would again under a new ID. This handler
		// saw in time that no copy was applied, and no other copy can be now: it needs no ID.
		w.id = fsm.RequestID{}
	}
	if _, known := v.Outcome(w.id); known || v.Expired(w.id) {
		return v, nil, nil
	}
	p, err := w.plan(v)
	return v, p, err
}

// effort is about how many bytes have to be decoded to decide the write. A patch
// takes the object apart, too, and merges lists.
func (w *write) effort() int {
	if w.info.Kind.Definition.HasWebhook() {
		return 0 // it must hold no turn while it waits; the webhook has its own limit
	}
	size := len(w.req.Body)
	if w.info.Verb != "patch" {
		return size
	}
	if live := w.s.cfg.Store.View().Get(w.key()); live != nil {
		size += len(live.Data)
	}
	return 4 * size
}

// forgotten answers a request whose ID is older than the table of outcomes. The
// table no longer tells whether another copy of the request was applied. This copy was
// not, because runWrite returns as soon as a proposal may have been. And from now on no
// copy will be: Apply refuses IDs that are older than the table. So a sender that knows
// that no earlier copy was applied either may send the request under a new ID.
func (s *writeHandler) forgotten(w *write) *wire.Response {
	resp := statusResponse(w.req, toStatus(apierrors.NewTimeoutError(fmt.Sprintf(
		"%s %s: the request is too old to tell whether it was applied; read the object before you try again", w.info.Verb, w.info.Path), 0)))
	resp.NewBirth = s.cfg.Store.View().Revision()
	resp.Committed = true // it stays true, whoever leads
	return resp
}

// finalResponse is errorResponse for what no other leader is to try again, even
// if this one does not lead any more: it may be the request that has broken it.
func (s *writeHandler) finalResponse(req *wire.Request, err error) *wire.Response {
	resp := s.errorResponse(req, err)
	resp.Committed = true
	return resp
}

// errorResponse is err as the answer to a forwarded request. That a request is
// too large is final.
func (s *writeHandler) errorResponse(req *wire.Request, err error) *wire.Response {
	status := toStatus(err)
	if status.Code >= 500 {
		s.cfg.Logger.Warn("write failed", "method", req.Method, "path", req.Path, "code", status.Code, "error", err)
	}
	resp := statusResponse(req, status)
	resp.Committed = status.Code == http.StatusRequestEntityTooLarge
	return resp
}

func statusResponse(req *wire.Request, status *metav1.Status) *wire.Response {
	header := http.Header{}
	setErrorHeaders(header, status)
	contentType, body := encodeStatus(headerOf(req, "Accept"), status)
	header.Set("Content-Type", contentType)
	return &wire.Response{Status: int(status.Code), Header: header, Body: body}
}

// headerOf joins the values of a forwarded header, as a list-valued header may
// be spread over several lines.
func headerOf(req *wire.Request, name string) string {
	values := req.Header[name]
	switch len(values) {
	case 0:
		return ""
	case 1:
		return values[0]
	}
	joined := values[0]
	for _, v := range values[1:] {
		joined += "," + v
	}
	return joined
}

// addWarnings puts warnings into a header, as kubectl prints them.
func addWarnings(header http.Header, warnings []string) {
	for _, text := range warnings {
		value, err := utilnet.NewWarningHeader(299, "-", text)
		if err != nil { // text that no header can carry
			value = "299 - " + strconv.QuoteToASCII("the object has an unknown or duplicate field")
		}
		header.Add("Warning", value)
	}
}
