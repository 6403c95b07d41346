package consensus

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/internal/link"
)

// Now is the cluster time: the median of the voters' wall clocks. It is for dates, and can jump
// in either direction; see fsm.Steps. Until KnowsTime it is this machine's wall clock.
func (n *Node) Now() time.Time { return n.now() }

func (r *replica) now() time.Time {
	if !r.clock.IsKnown() {
		return r.cfg.Wall().UTC()
	}
	return r.clock.Now().UTC()
}

// KnowsTime reports whether this server has learned the cluster time since its start. That
// needs a leader.
func (n *Node) KnowsTime() bool { return n.clock.IsKnown() }

type timeCheckKey struct{}

// WithTimeCheck is for a request that was authenticated before KnowsTime. Under the returned
// context, ReadIndex and Forward succeed only if the cluster time is known and check accepts it.
// Without a leader they fail as they always do.
func WithTimeCheck(ctx context.Context, check func(now time.Time) error) context.Context {
	return context.WithValue(ctx, timeCheckKey{}, check)
}

// checkTime runs the context's check, if it has one. The caller has found a leader, so the time
// is about to be known.
func (r *replica) checkTime(ctx context.Context) error {
	check, ok := ctx.Value(timeCheckKey{}).(func(time.Time) error)
	if !ok {
		return nil
	}
	if !r.clock.IsKnown() {
		r.pauseContext(ctx, r.clock.Known(), r.timing.Read)
	}
	if !r.clock.IsKnown() {
		return fmt.Errorf("%w: it has not learned the cluster time from the leader: try another server", ErrNotReady)
	}
	return check(r.now())
}

// awaitClock gives a server that has just started a moment to learn the cluster time, so that its
// first requests are not judged by its own wall clock.
func (r *replica) awaitClock(ctx context.Context) {
	if !r.clock.IsKnown() {
		r.pauseContext(ctx, r.clock.Known(), r.timing.Round)
	}
}

// wallOffset is how far this machine's wall clock is ahead of the cluster time.
func (r *replica) wallOffset() time.Duration {
	if !r.clock.IsKnown() {
		return 0
	}
	return r.cfg.Wall().Round(0).Sub(r.clock.Now())
}

func (r *replica) termReply() *wire.TermReply {
	reply := &wire.TermReply{ID: r.cfg.ID, Term: r.raft.CurrentTerm(), Wall: r.cfg.Wall().UnixNano()}
	if r.clock.IsKnown() {
		now, offset := r.clock.Read()
		reply.Time, reply.Offset = now.UnixNano(), int64(offset)
	}
	return reply
}

func (n *Node) serveTerm(w http.ResponseWriter, req *http.Request) {
	if _, ok := link.ReadRequest(w, req, wire.MaxSmall, wire.DecodeTermQuery); !ok {
		return
	}
	if n.witness.isOld() && n.witness.followed.Load() == nil { // a forgotten term must not confirm a deposed leader's read
		http.Error(w, errOldLog.Error(), http.StatusServiceUnavailable)
		return
	}
	n.respond(w, wire.EncodeTermReply(n.termReply()))
}
