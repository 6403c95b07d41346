package apiserver

import (
	"context"
	"net/http"
	"sync"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/authn"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/fairqueue"
	"github.com/shepherd-project/shepherd/api/wire"
)

// headerStarved is in the responses of a leader that is short of CPU time. The receiving
// server removes it; one of an earlier release passes it on, which does no harm.
const headerStarved = "Shepherd-Starved"

// errWriteQueueTimeout is the response to a write that was never forwarded.
var errWriteQueueTimeout = apierrors.NewTooManyRequests("the change was not made: timed out in the write queue", 1)

// forwarder is the flow control between this server's clients and the leader. It is safe for concurrent use.
type forwarder struct {
	cfg       *Config
	turnstile fairqueue.Turnstile

	// throttle limits the writes in flight while this server or the leader is short of CPU time.
	throttle      *fairqueue.Backpressure
	leaderStarved fairqueue.Starvation
	queue         *fairqueue.Queue
}

func newForwarder(cfg *Config, turnstile fairqueue.Turnstile, flows *fairqueue.Metrics) *forwarder {
	f := &forwarder{cfg: cfg, turnstile: turnstile, queue: fairqueue.New(cfg.Write.MaxAtOnce, flows)}
	isStarved := func() bool { return turnstile.Starved() || f.leaderStarved.Recent() }
	f.throttle = fairqueue.NewBackpressure(fairqueue.NewThrottle(isStarved, flows))
	return f
}

// admit waits for the throttle, before any work on the body. It drops a write whose client has
// left or whose deadline has passed. The caller must call done, and may do so again.
func (f *forwarder) admit(r *http.Request) (done func(), err error) {
	ctx := r.Context()
	end, err := f.throttle.Acquire(ctx, fairqueue.FromContext(ctx), fairqueue.Source{
		User: authn.FromContext(ctx).SenderName(), Conn: r.RemoteAddr,
		Pause: func() (resume, drop func()) {
			if f.cfg.PauseReads == nil {
				return nil, nil
			}
			return f.cfg.PauseReads(r)
		},
	})
	if err != nil {
		return nil, errWriteQueueTimeout
	}
	f.turnstile.Pass()
	if ctx.Err() != nil {
		end()
		return nil, apierrors.NewTimeoutError("the change was not made: the request timed out before it was forwarded", 0)
	}
	return sync.OnceFunc(end), nil
}

// forward sends a write through the fair queue, so that one client's many writes cannot build a long backlog on the leader.
func (f *forwarder) forward(ctx context.Context, req *wire.Request) (*wire.Response, error) {
	end, err := f.queue.Acquire(ctx, fairqueue.FromContext(ctx))
	if err != nil {
		return nil, errWriteQueueTimeout
	}
	defer end()
	resp, err := f.cfg.Consensus.Forward(ctx, req)
	if err == nil && resp.Header[headerStarved] != nil {
		delete(resp.Header, headerStarved)
		f.leaderStarved.Record()
	}
	return resp, err
}
