package cluster

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"runtime/debug"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

// forwarder brings requests to the leader, and handles them if that is this server.
type forwarder struct {
	node    *Node
	slots   chan struct{} // of requests being handled
	flights *flights      // those requests
	crew    *crew         // which handles them
}

func newForwarder(n *Node) *forwarder {
	return &forwarder{node: n, slots: make(chan struct{}, n.cfg.MaxForwards), flights: newFlights(n.store.View), crew: newCrew(&n.tasks, n.ctx.Done())}
}

// Forward brings a request to the leader and returns its answer. When the leader
// changes, Forward stops waiting and sends another copy, with the same ID, to the next
// leader. wire.Request tells why the request still takes effect only once. If the
// context ends, the request may still be carried out.
//
// A request that has waited too long has an ID that is too old. It gets a new one if
// that is safe; an ID that the caller has set is kept.
//
// Forward fails with ErrNoLeader after Timing.Forward, or with the context's error. The
// error contains ErrAmbiguous if a leader may have carried the request out. It fails
// sooner if no majority can write to its logs, if too few voters are there, or if
// maxLost leaders have died. The caller must never change req afterwards: it may still
// be on its way.
func (n *Node) Forward(ctx context.Context, req *wire.Request) (*wire.Response, error) {
	start := time.Now()
	resp, err := n.forwarder.bring(ctx, req)
	n.metrics.forward(time.Since(start), err)
	return resp, err
}

// bring is Forward without the counting.
func (f *forwarder) bring(ctx context.Context, req *wire.Request) (*wire.Response, error) {
	n := f.node
	if len(req.Body) > wire.MaxBody {
		return nil, fmt.Errorf("body of %d bytes, at most %d are allowed", len(req.Body), wire.MaxBody)
	}
	drawn := req.Nonce == [16]byte{}
	if drawn {
		req = underNewID(req, n.store.View().Revision())
	}
	bound, cancel := context.WithTimeout(ctx, n.timing.Forward)
	defer cancel()
	var last error   // of the copy that was sent last
	var perhaps bool // a copy may have changed something
	sent, leaders := 0, unanswered{}
	for again := false; ; again = true {
		l := n.destination()
		fail := func(err error) (*wire.Response, error) { return nil, forwardError(err, perhaps, last) }
		switch {
		case n.trust.problem() != nil:
			return fail(n.trust.problem())
		case n.ctx.Err() != nil:
			return fail(ErrStopped)
		case ctx.Err() != nil:
			return fail(ctx.Err())
		case bound.Err() != nil:
			return fail(fmt.Errorf("%w within %v", ErrNoLeader, n.timing.Forward))
		case again && n.unwritable() != nil:
			return fail(fmt.Errorf("%w: %w", ErrNoLeader, n.unwritable()))
		case leaders.lost(n.detector) >= maxLost:
			return fail(fmt.Errorf("%d leaders failed while handling the request; it is not retried", maxLost))
		case l.leader == "":
			if err := n.majorityLost(bound); err != nil {
				return fail(err)
			}
			n.pauseUnder(bound, l.changed, n.timing.Round)
			continue
		}
		if err := n.checkTime(bound); err != nil {
			return fail(err)
		}
		if sent++; sent > 1 {
			n.metrics.resends.Inc()
		}
		one := *req
		one.Term, one.Attempt = l.term, uint64(sent)
		before, _ := n.detector.uptimeOf(l.leader)
		resp, err := f.once(bound, l, &one)
		switch {
		case err == nil && resp.NewBirth > 0 && drawn && !perhaps:
			// The ID is too old. All copies with it came from here, and each was
			// answered: nothing was changed. So a new ID cannot make the request happen
			// twice.
			req, sent = underNewID(req, resp.NewBirth), 0
			continue
		case err == nil && !resp.NotLeader:
			if perhaps && resp.Status >= http.StatusInternalServerError {
				// An earlier leader may have carried it out. Retry-After would invite
				// the client to send it once more, as a new request.
				delete(resp.Header, "Retry-After")
			}
			return resp, nil
		case err == nil:
			perhaps = perhaps || !resp.Untouched
			err = fmt.Errorf("%s: %w", l.leader, ErrNotLeader)
		case !errors.Is(err, errNoConnection):
			perhaps = true
			leaders.add(l.term, before)
		}
		last = err
		n.pauseUnder(bound, l.changed, n.timing.Commit)
	}
}

// underNewID is the request with a new ID, which is as old as the revision.
func underNewID(req *wire.Request, birth uint64) *wire.Request {
	id, one := fsm.NewRequestID(birth), *req
	one.Nonce, one.Birth = id.Nonce, id.Birth
	return &one
}

// destination says to which leader requests can go. Raft names a new leader only after
// it has written the new term down, and on a full disk that takes long. Sending a
// request needs no disk, so the failure detector's knowledge is used then.
func (n *Node) destination() *leadership {
	l := n.leadership.Load()
	if l.leader != "" || n.disk.problem() == nil {
		return l
	}
	id, term := n.detector.leaderSince(l.term)
	for _, s := range n.servers() {
		if s.ID == id {
			return &leadership{term: term, leader: s.ID, address: n.where.of(s), changed: l.changed}
		}
	}
	return l
}

func forwardError(err error, perhaps bool, last error) error {
	if !perhaps {
		return err
	}
	return fmt.Errorf("%w: %w: %w", err, ErrAmbiguous, last)
}

// once sends the request to one leader. It gives up soon after the leader has changed.
func (f *forwarder) once(ctx context.Context, l *leadership, req *wire.Request) (*wire.Response, error) {
	n := f.node
	if l.elected {
		// lead returns by itself when this server stops leading
		return f.lead(ctx, req), nil
	}
	encoded := wire.EncodeRequest(req)
	if len(encoded) <= maxStreamed {
		return n.links.forward(ctx, l.changed, func() time.Duration { return f.linger(l.leader) }, string(l.address), encoded)
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer n.cancelOn(l.changed, func() {
		n.pauseUnder(ctx, nil, f.linger(l.leader))
		cancel()
	})()
	return call(ctx, n, l.address, wire.LinkForward, encoded, wire.DecodeResponse)
}

// linger is how long to wait for an answer after the leader has changed. If the old
// leader is still there, it answers at once whether it has changed anything. If it is
// gone, no answer will come.
func (f *forwarder) linger(leader raft.ServerID) time.Duration {
	if f.node.detector.incarnationOf(leader) != "" {
		return 2 * f.node.timing.Commit
	}
	return 0
}

// lead is the leader's half of Forward. It waits until this server leads, with its
// state complete, in the term that the copy was sent to. Then it runs the handler, and
// makes sure that this server still led when it answered. If another term has begun, it
// refuses, and the sender goes to the next leader: nothing that belongs to an earlier
// term can be applied any more.
func (f *forwarder) lead(ctx context.Context, req *wire.Request) *wire.Response {
	n := f.node
	for {
		l := n.leadership.Load()
		switch {
		case l.term > req.Term || l.term == req.Term && !l.elected && n.raft.State() != raft.Leader,
			n.trust.problem() != nil, ctx.Err() != nil, n.ctx.Err() != nil:
			return &wire.Response{NotLeader: true, Untouched: true}
		case !l.ready && n.unwritable() != nil: // it was elected, but cannot write and so may never be ready
			return &wire.Response{NotLeader: true, Untouched: true}
		case !l.ready || l.term < req.Term: // the sender may know of the new leader before this server does
			n.pauseUnder(ctx, l.changed, n.timing.Round)
			continue
		}
		return f.leadIn(ctx, l.term, req)
	}
}

// leadIn waits for the request's flight, and starts it if there is none.
func (f *forwarder) leadIn(ctx context.Context, term uint64, req *wire.Request) *wire.Response {
	fl, first := f.flights.join(req)
	if fl == nil {
		return &wire.Response{NotLeader: true, Untouched: true}
	}
	if first {
		f.fly(fl, req)
	}
	for {
		l := f.node.leadership.Load()
		if l.term != term || !l.ready {
			return f.deposed(ctx, fl) // let the sender go on at once
		}
		select {
		case <-fl.done:
			return fl.resp
		case <-l.changed:
		case <-ctx.Done():
			return &wire.Response{NotLeader: true} // the sender does not wait any more
		}
	}
}

// fly starts the handler. It does not stop when the client goes away: a command that is
// in the log is carried out anyway.
func (f *forwarder) fly(fl *flight, req *wire.Request) {
	select {
	case f.slots <- struct{}{}:
	default:
		resp := failure(http.StatusServiceUnavailable, "ServiceUnavailable", "too many requests in flight")
		resp.Header["Retry-After"] = []string{"1"}
		f.flights.land(fl, resp)
		return
	}
	if !f.crew.run(func() {
		ctx, cancel := context.WithTimeout(f.node.ctx, f.node.timing.Forward)
		resp := f.handle(ctx, fl.of.term, req)
		cancel()
		<-f.slots
		f.flights.land(fl, resp)
	}) {
		<-f.slots
		f.flights.land(fl, &wire.Response{NotLeader: true, Untouched: true})
	}
}

// deposed is the answer of a server that leads no more. It waits a moment for the
// handler, because only the handler knows whether it has changed anything. That is
// mostly quick: Raft ends all proposals when it steps down.
func (f *forwarder) deposed(ctx context.Context, fl *flight) *wire.Response {
	t := time.NewTimer(f.node.timing.Commit)
	defer t.Stop()
	select {
	case <-fl.done:
		return fl.resp
	case <-t.C:
	case <-ctx.Done():
	}
	return &wire.Response{NotLeader: true}
}

// handle runs the handler. An answer that committed nothing (not found, conflict,
// unchanged) is true only if two things hold. This server still led when it read the
// state, or another leader may have changed it meanwhile. And it had applied all that
// is committed, or the client may have seen newer objects on another replica already.
func (f *forwarder) handle(ctx context.Context, term uint64, req *wire.Request) (resp *wire.Response) {
	n := f.node
	defer func() {
		if p := recover(); p != nil {
			n.metrics.panics.Inc()
			n.logger.Error("request handler panicked", "method", req.Method, "path", req.Path, "panic", p, "stack", string(debug.Stack()))
			resp = failure(http.StatusInternalServerError, "InternalError", "the request handler failed")
		}
	}()
	if err := n.reads.applyCommitted(ctx); err != nil {
		n.logger.Debug("request not handled: the state machine is lagging", "method", req.Method, "path", req.Path, "error", err)
		return &wire.Response{NotLeader: true, Untouched: true}
	}
	if req.Path == wire.PathRotateKey {
		resp = n.keys.leadRotation(ctx, req)
	} else {
		resp = n.cfg.Handler(ctx, req)
	}
	switch {
	case resp == nil:
		n.logger.Error("request handler gave no response", "method", req.Method, "path", req.Path)
		return failure(http.StatusInternalServerError, "InternalError", "the request handler gave no response")
	case resp.NotLeader || resp.Committed:
		return resp
	}
	// The round proves that this server leads in the term in which the round begins.
	// The handler read the state in the request's term: it must still be the same.
	if _, err := n.reads.confirms.join(ctx); err != nil {
		return &wire.Response{NotLeader: true}
	}
	if now, leading := n.Leadership(); now != term || !leading {
		return &wire.Response{NotLeader: true}
	}
	return resp
}

// failure is an answer of the node itself. It does not ask the client to try again:
// after a panic the change may have been made.
func failure(code int, reason, message string) *wire.Response {
	return &wire.Response{
		Status:    code,
		Committed: true,
		Header:    map[string][]string{"Content-Type": {"application/json"}},
		Body:      wire.FailureStatus(code, reason, message),
	}
}
