// Package plantest is the fixture for tests of controllers: a real state machine without Raft,
// simulated agents, and sample objects. Most of it must run in a synctest bubble. It imports no
// controller, so that the tests of each can use it.
package plantest

import (
	"bytes"
	"context"
	"errors"
	"io"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/fsm"
)

// ErrNotLeading is returned by Propose while the server does not lead.
var ErrNotLeading = errors.New("not the leader")

// Cluster is one server with a state machine and a log of its own. Tests set its leadership. While
// other goroutines run, hold Mu to use the fields below it.
type Cluster struct {
	T       testing.TB
	Store   *fsm.Store
	Index   *index.Index
	Decoder *resource.Decoder
	Config  config.Config
	Start   time.Time
	Skew    time.Duration // by how much the cluster's clock is wrong

	Mu            sync.Mutex
	lastIndex     uint64
	Term          uint64
	Leading       bool
	changed       chan struct{}
	LastHeartbeat map[string]time.Time
	AgesErr       error
	Random        *rand.Rand
	Latency       time.Duration
	Checks        []func(*fsm.View) error
	Proposed      []fsm.Command
	nodes         plan.NodeCache // of the controller that is being settled
}

// NewCluster returns an empty cluster whose server leads in term 1.
func NewCluster(t testing.TB, seed uint64) *Cluster {
	store := fsm.New(fsm.DefaultConfig())
	return &Cluster{
		T: t, Store: store, Index: index.New(store), Decoder: resource.NewDecoder(64 << 20), Config: config.Default(),
		Start: time.Now(), Term: 1, Leading: true, changed: make(chan struct{}),
		LastHeartbeat: map[string]time.Time{}, Random: rand.New(rand.NewPCG(seed, 7)),
	}
}

// QuietLogger returns a logger that discards everything.
func QuietLogger() hclog.Logger { return hclog.New(&hclog.LoggerOptions{Output: io.Discard}) }

// Leadership implements controllers.Leadership.
func (c *Cluster) Leadership() (uint64, bool) {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	return c.Term, c.Leading
}

// LeadershipChanged implements controllers.Leadership.
func (c *Cluster) LeadershipChanged() <-chan struct{} {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	return c.changed
}

// SetLeadership changes the term and the server's role.
func (c *Cluster) SetLeadership(term uint64, leading bool) {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	c.Term, c.Leading = term, leading
	close(c.changed)
	c.changed = make(chan struct{})
}

// Propose applies a command after Latency, if the server leads.
func (c *Cluster) Propose(ctx context.Context, cmd fsm.Command) (fsm.Result, error) {
	if c.Latency > 0 {
		time.Sleep(c.Latency) // in a bubble: the disk and the network
	}
	c.Mu.Lock()
	defer c.Mu.Unlock()
	if !c.Leading {
		return fsm.Result{}, ErrNotLeading
	}
	return c.ApplyLocked(cmd), ctx.Err()
}

// ApplyLocked applies a command, and runs the Checks.
func (c *Cluster) ApplyLocked(cmd fsm.Command) fsm.Result {
	c.lastIndex++
	cmd.Time = time.Now().UnixNano()
	c.Proposed = append(c.Proposed, cmd)
	out := c.Store.Apply(&raft.Log{Index: c.lastIndex, Term: c.Term, Data: fsm.EncodeEntry([]fsm.Command{cmd})})
	results, ok := out.([]fsm.Result)
	if !ok {
		c.T.Fatalf("apply: %v", out)
	}
	if results[0].Code == fsm.Malformed {
		c.T.Errorf("malformed command: %s %s", results[0].FailedKey, results[0].Detail)
	}
	for _, check := range c.Checks {
		if err := check(c.Store.View()); err != nil {
			c.T.Errorf("revision %d: %v", c.Store.View().Revision(), err)
		}
	}
	return results[0]
}

// Apply applies a change as a client's, and reports whether it was accepted.
func (c *Cluster) Apply(ch *plan.Change) bool {
	c.T.Helper()
	if ch.Err != nil {
		c.T.Fatal(ch.Err)
	}
	c.Mu.Lock()
	defer c.Mu.Unlock()
	return c.ApplyLocked(fsm.Command{Term: c.Term, Pre: ch.Pre, Ops: ch.Ops}).Code == fsm.OK
}

// MustApply is Apply, and fails the test on a conflict.
func (c *Cluster) MustApply(ch *plan.Change) {
	c.T.Helper()
	if !c.Apply(ch) {
		c.T.Fatalf("a change of the test did not fit: %+v", ch.Ops[0].Key)
	}
}

// Ages returns the heartbeat age of each node, or AgesErr.
func (c *Cluster) Ages(context.Context) (map[string]time.Duration, error) {
	c.Mu.Lock()
	defer c.Mu.Unlock()
	if c.AgesErr != nil {
		return nil, c.AgesErr
	}
	ages := map[string]time.Duration{}
	for name, at := range c.LastHeartbeat {
		ages[name] = time.Since(at)
	}
	return ages, nil
}

// Create stores an object as the API would.
func Create[T plan.Object](c *Cluster, obj T) T {
	c.T.Helper()
	c.Mu.Lock()
	c.World().PrepareForCreate(obj)
	c.Mu.Unlock()
	c.MustApply((&plan.Change{}).Create(obj))
	return Read(c, obj)
}

// Read returns the stored version of an object, for the test to change.
func Read[T plan.Object](c *Cluster, obj T) T {
	c.T.Helper()
	stored := c.Store.View().Get(plan.KeyOf(obj))
	if stored == nil {
		c.T.Fatalf("%s does not exist", plan.KeyOf(obj))
	}
	decoded, err := resource.Decode(stored)
	if err != nil {
		c.T.Fatal(err)
	}
	return decoded.(T)
}

// Edit changes an object, spec and generation included.
func Edit[T plan.Object](c *Cluster, obj T, mutate func(T)) T {
	c.T.Helper()
	for {
		old := Read(c, obj)
		updated := old.DeepCopyObject().(T)
		mutate(updated)
		plan.BumpGeneration(updated)
		if c.Apply((&plan.Change{}).Update(old, updated)) {
			return Read(c, obj)
		}
	}
}

// Remove deletes an object as a client would, with finalizers of its choice.
func Remove[T plan.Object](c *Cluster, obj T, finalizers ...string) {
	c.T.Helper()
	for {
		old := Read(c, obj)
		ch := &plan.Change{}
		if len(finalizers) > 0 {
			updated := old.DeepCopyObject().(T)
			updated.SetFinalizers(append(updated.GetFinalizers(), finalizers...))
			resource.SetDeleted(updated, time.Now(), 0)
			ch.Update(old, updated)
		} else {
			ch.Delete(old, time.Now())
		}
		if c.Apply(ch) {
			return
		}
	}
}

// World returns what planners see now. The caller holds Mu if other goroutines run.
func (c *Cluster) World() *plan.World {
	w := &plan.World{Now: time.Now().Add(c.Skew), Steps: c.Store.View().Steps(), View: c.Store.View(), Snapshot: c.Index.Current(), Decoder: c.Decoder, Rand: c.Random, Config: &c.Config, TermStart: c.Start, Nodes: c.nodes}
	if c.AgesErr == nil {
		w.Ages = map[string]time.Duration{}
		for name, at := range c.LastHeartbeat {
			w.Ages[name] = time.Since(at)
		}
	}
	return w
}

// Bubble runs a test of planners in a bubble, where time stands still unless
// the test sleeps.
func Bubble(t *testing.T, test func(*testing.T, *Cluster)) {
	synctest.Test(t, func(t *testing.T) {
		c := NewCluster(t, 1)
		Create(c, Namespace("default"))
		test(t, c)
	})
}

// StepTime moves the cluster time as the leader does.
func (c *Cluster) StepTime(by time.Duration) {
	c.T.Helper()
	from, view := time.Now().Add(c.Skew), c.Store.View()
	op := fsm.Op{Verb: fsm.Create, Key: fsm.StepsKey, UID: "steps", Data: view.Steps().With(fsm.Step{From: from, To: from.Add(by)}).Data()}
	if view.Get(fsm.StepsKey) != nil {
		op.Verb = fsm.Update
	}
	c.MustApply((&plan.Change{}).AddOp(op))
	c.Skew, c.Start = c.Skew+by, c.Start.Add(by)
}

// ForEachStep runs a subtest for each of several steps of the cluster time.
func ForEachStep(t *testing.T, test func(t *testing.T, by time.Duration)) {
	for _, by := range []time.Duration{200 * 24 * time.Hour, 2 * time.Hour, -2 * time.Hour, -200 * 24 * time.Hour} {
		t.Run(by.String(), func(t *testing.T) { test(t, by) })
	}
}

// memorySink keeps a snapshot in memory.
type memorySink struct{ bytes.Buffer }

func (*memorySink) ID() string { return "test" }

func (*memorySink) Cancel() error { return nil }

func (*memorySink) Close() error { return nil }

// SnapshotOf returns a Raft snapshot of a store.
func SnapshotOf(t testing.TB, s *fsm.Store) io.ReadCloser {
	t.Helper()
	snap, err := s.Snapshot()
	if err != nil {
		t.Fatal(err)
	}
	sink := &memorySink{}
	if err := snap.Persist(sink); err != nil {
		t.Fatal(err)
	}
	return io.NopCloser(sink)
}
