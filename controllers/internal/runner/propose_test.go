package runner

import (
	"bytes"
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/fsm"
)

// TestMalformedCommandHoldsUpNoOther: it may come from what one user has written, and comes
// again in each pass.
func TestMalformedCommandHoldsUpNoOther(t *testing.T) {
	var done atomic.Int32
	g := &Env{Leading: func() bool { return true }, Logger: hclog.NewNullLogger(), Propose: func(_ context.Context, cmd fsm.Command) (fsm.Result, error) {
		if len(cmd.Ops) == 0 {
			return fsm.Result{Code: fsm.Malformed, Detail: "has no operation"}, nil
		}
		done.Add(1)
		return fsm.Result{Code: fsm.OK}, nil
	}}
	good := []fsm.Command{{Ops: make([]fsm.Op, 1)}}
	p := &plan.Plan{Chains: [][]fsm.Command{{{}}}}
	for range 2 * maxProposals {
		p.Chains = append(p.Chains, good)
	}
	r := &Runner{Controller: plan.Controller{Name: "test"}, env: g}
	if _, err := r.propose(t.Context(), p, nil); err != nil || done.Load() != 2*maxProposals {
		t.Errorf("%d of %d commands were proposed, error %v", done.Load(), 2*maxProposals, err)
	}
}

// TestOneNamespaceHoldsUpNoOther: a user may make a controller change thousands of objects.
func TestOneNamespaceHoldsUpNoOther(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var mu sync.Mutex
		var done []string // namespaces
		g := &Env{Leading: func() bool { return true }, Propose: func(_ context.Context, cmd fsm.Command) (fsm.Result, error) {
			time.Sleep(10 * time.Millisecond)
			mu.Lock()
			defer mu.Unlock()
			done = append(done, cmd.Ops[0].Key.Namespace)
			return fsm.Result{Code: fsm.OK}, nil
		}}
		p := &plan.Plan{}
		for range 10_000 {
			p.Chains = append(p.Chains, []fsm.Command{{Ops: []fsm.Op{{Key: fsm.Key{Namespace: "busy"}}}}})
		}
		p.Chains = append(p.Chains, []fsm.Command{{Ops: []fsm.Op{{Key: fsm.Key{Namespace: "quiet"}}}}})
		r := &Runner{Controller: plan.Controller{Name: "test"}, env: g}
		out, err := r.propose(t.Context(), p, nil)
		if at := slices.Index(done, "quiet"); err != nil || at < 0 || at >= maxProposals {
			t.Errorf("the quiet namespace was served as number %d, error %v", at, err)
		}
		if len(done) == len(p.Chains) || out.After == 0 {
			t.Errorf("%d commands before the next look at the state, which comes after %v", len(done), out.After)
		}
	})
}

// TestLastingProblemIsLoggedOnce: again only after it had gone.
func TestLastingProblemIsLoggedOnce(t *testing.T) {
	var log bytes.Buffer
	r := &Runner{Controller: plan.Controller{Name: "test"}, env: &Env{Logger: hclog.New(&hclog.LoggerOptions{Output: &log})}}
	one, two := errors.New("one"), errors.New("two")
	for _, problems := range [][]error{{one}, {one, two}, {one}, {one}, nil, {one}} {
		r.logProblems(problems)
	}
	if n := strings.Count(log.String(), "\n"); n != 3 {
		t.Errorf("%d lines, want 3:\n%s", n, log.String())
	}
}
