package server

import (
	"context"
	"errors"
	"time"

	"github.com/shepherd-project/shepherd/api/base/backoff"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/consensus"
	"github.com/shepherd-project/shepherd/cluster/health/recorder"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	// shedGrace is how long a request waits for a server that cannot serve. After a pause
	// of the process or the end of a partition, it is back within that time.
	shedGrace = 200 * time.Millisecond
	// shedPoll is how often a waiting request checks that.
	shedPoll = 20 * time.Millisecond
)

// apiConsensus makes the node fit the API's interface. It fails requests fast, those in
// flight too, while their clients are better off at another server.
type apiConsensus struct {
	*consensus.Node
	srv *instance
}

func (c apiConsensus) Propose(ctx context.Context, cmd fsm.Command) (fsm.Result, error) {
	result, err := c.srv.commit(ctx, cmd)
	if user := recorder.UserOf(ctx); user != "" && err == nil && result.Code == fsm.OK {
		c.srv.monitor.NoteUser(user, result.Objects)
	}
	return result, err
}

func (c apiConsensus) ReadIndex(ctx context.Context) error {
	if err := c.unlessShed(ctx, c.Outdone, c.Node.ReadIndex); err != nil {
		return err
	}
	return confirmAdmin(ctx, c.srv.store.View())
}

func (c apiConsensus) Forward(ctx context.Context, req *wire.Request) (resp *wire.Response, err error) {
	err = c.unlessShed(ctx, c.cannotForward, func(ctx context.Context) (err error) {
		resp, err = c.Node.Forward(ctx, withAdmin(ctx, req))
		return err
	})
	return resp, err
}

// cannotForward is Outdone for writes. They need no local state, so a server that lags or
// has a full disk forwards them as long as it reaches the leader.
func (c apiConsensus) cannotForward() error {
	if c.ReachesLeader() {
		return nil
	}
	return c.Outdone()
}

// unlessShed runs do, but not while this server cannot serve and refusal returns an error.
// The result is then that error, unless a write may have been applied.
func (c apiConsensus) unlessShed(ctx context.Context, refusal func() error, do func(context.Context) error) error {
	if err := c.lasting(ctx, refusal); err != nil {
		return err
	}
	inner, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(c.Serving(), func() {
		for more := true; more; more = backoff.Sleep(inner, shedGrace) {
			if err := c.lasting(inner, refusal); err != nil {
				cancel(err)
			}
		}
	})()
	err := do(inner)
	if err != nil && inner.Err() != nil && ctx.Err() == nil && !errors.Is(err, wire.ErrAmbiguous) {
		return context.Cause(inner)
	}
	return err
}

// lasting returns the refusal if it holds for all of shedGrace, else nil.
func (c apiConsensus) lasting(ctx context.Context, refusal func() error) error {
	for waited := time.Duration(0); c.Serving().Err() != nil; waited += shedPoll {
		if err := refusal(); err == nil || waited >= shedGrace || !backoff.Sleep(ctx, shedPoll) {
			return err
		}
	}
	return nil
}
