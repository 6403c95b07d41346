package cluster

import (
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/fsm"
)

// TestRoundsAreSharedAndBeginLater: who asks while a round runs must not get
// its answer, and all who ask meanwhile share the next one.
func TestRoundsAreSharedAndBeginLater(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var begun atomic.Uint64
		var all tasks
		r := newRounds(&all, func() (uint64, error) {
			now := begun.Add(1)
			time.Sleep(10 * time.Millisecond)
			return now, nil
		}, nil)
		var wg sync.WaitGroup
		for i := range 100 {
			wg.Go(func() {
				time.Sleep(time.Duration(i) * 100 * time.Microsecond)
				before := begun.Load()
				if got, err := r.join(t.Context()); err != nil || got <= before {
					t.Errorf("round %d answers a question asked after round %d began, %v", got, before, err)
				}
			})
		}
		wg.Wait()
		if n := begun.Load(); n > 3 {
			t.Errorf("%d rounds for 10 ms of questions", n)
		}
		all.wait()
		if _, err := r.join(t.Context()); !errors.Is(err, ErrStopped) {
			t.Errorf("a round after the end: %v", err)
		}
	})
}

func TestClockCountsFromItsSetting(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		c := newClock(fsm.New(fsm.DefaultConfig()))
		ahead := time.Now().Add(time.Hour).UTC()
		if !c.correct(c.mark(), ahead.Sub(c.now())) || !c.now().Equal(ahead) {
			t.Errorf("set to %v, want %v", c.now(), ahead)
		}
		time.Sleep(time.Minute)
		if c.correct(mark{offset: time.Hour}, 0) || !c.now().Equal(ahead.Add(time.Minute)) {
			t.Errorf("after a minute and a measurement from another step: %v, want %v", c.now(), ahead.Add(time.Minute))
		}
	})
}

// stuckPipeline is a pipeline whose sends wait until it is closed.
type stuckPipeline struct {
	answers chan raft.AppendFuture
	closed  chan struct{}
}

func (p *stuckPipeline) AppendEntries(*raft.AppendEntriesRequest, *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	<-p.closed
	return nil, raft.ErrPipelineShutdown
}
func (p *stuckPipeline) Consumer() <-chan raft.AppendFuture { return p.answers }
func (p *stuckPipeline) Close() error                       { close(p.closed); return nil }

// rejected is an answer that ends Raft's reading of the pipeline.
type rejected struct{ raft.AppendFuture }

func (rejected) Error() error { return nil }
func (rejected) Response() *raft.AppendEntriesResponse {
	return &raft.AppendEntriesResponse{Success: false}
}

func TestPipelineEndsWithItsFirstFailure(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		inner := &stuckPipeline{answers: make(chan raft.AppendFuture, 1), closed: make(chan struct{})}
		p := newPipeline(inner)
		sent := make(chan error, 1)
		go func() {
			_, err := p.AppendEntries(&raft.AppendEntriesRequest{}, nil)
			sent <- err
		}()
		inner.answers <- rejected{}
		<-p.Consumer() // Raft's last look at the answers
		select {
		case err := <-sent:
			if !errors.Is(err, raft.ErrPipelineShutdown) {
				t.Error(err)
			}
		case <-time.After(time.Minute):
			t.Error("the send still waits")
		}
		if err := p.Close(); err != nil {
			t.Error(err)
		}
	})
}

// countedPipeline counts what is sent, and answers nothing.
type countedPipeline struct {
	stuckPipeline
	sent int
}

func (p *countedPipeline) AppendEntries(*raft.AppendEntriesRequest, *raft.AppendEntriesResponse) (raft.AppendFuture, error) {
	p.sent++
	return nil, nil
}

// TestPipelineRepeatsLittle: an idle leader says now and then how far the log is committed,
// and what is new at once.
func TestPipelineRepeatsLittle(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		inner := &countedPipeline{stuckPipeline: stuckPipeline{closed: make(chan struct{})}}
		p := newPipeline(inner)
		defer p.Close()
		entries := []*raft.Log{{Index: 7}}
		for _, step := range []struct {
			what string
			req  raft.AppendEntriesRequest
			idle time.Duration
			want int
		}{
			{"the first message", raft.AppendEntriesRequest{}, 0, 1},
			{"the same again", raft.AppendEntriesRequest{}, repeatNews - 1, 1},
			{"entries", raft.AppendEntriesRequest{Entries: entries}, 0, 2},
			{"more entries", raft.AppendEntriesRequest{Entries: entries}, 0, 3},
			{"they are committed", raft.AppendEntriesRequest{LeaderCommitIndex: 7}, 0, 4},
			{"they still are", raft.AppendEntriesRequest{LeaderCommitIndex: 7}, 0, 4},
			{"and still, for whoever has not heard it", raft.AppendEntriesRequest{LeaderCommitIndex: 7}, repeatNews, 5},
		} {
			time.Sleep(step.idle)
			if _, err := p.AppendEntries(&step.req, nil); err != nil || inner.sent != step.want {
				t.Errorf("%s: %d messages, want %d (%v)", step.what, inner.sent, step.want, err)
			}
		}
	})
}
