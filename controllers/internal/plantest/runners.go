package plantest

import (
	"context"
	"math"
	"math/rand/v2"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/shepherd-project/shepherd/api/admission/builtin"
	"github.com/shepherd-project/shepherd/controllers/internal/admit"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/runner"
)

// Env returns what runners need to work on this cluster in its current term.
func (c *Cluster) Env() *runner.Env {
	counter := func() *prometheus.CounterVec {
		return prometheus.NewCounterVec(prometheus.CounterOpts{Name: "test"}, []string{"controller"})
	}
	return &runner.Env{
		Term: c.Term, Leading: func() bool { return true }, Store: c.Store, Index: c.Index, Decoder: c.Decoder,
		Admission: admit.Chain{Steps: &builtin.Steps{Decoder: c.Decoder, EvictionGrace: c.Config.EvictionGrace}},
		Propose:   c.Propose, Now: time.Now, Rand: rand.New(rand.NewPCG(c.Random.Uint64(), 1)), Config: new(c.Config), Logger: QuietLogger(),
		Conflicts: counter(), PlannedKeys: counter(),
	}
}

// GatherAges adds the heartbeat ages to a world, unless the test has made them unavailable.
func (c *Cluster) GatherAges(ctx context.Context, w *plan.World) {
	if ages, err := c.Ages(ctx); err == nil {
		w.Ages = ages
	}
}

// WithoutTicks leaves a runner only its first sweep, the changes and the deadlines.
func WithoutTicks(r *runner.Runner) { r.NextTick, r.Period = math.MaxInt64, 1000*time.Hour }

// Drain reconciles until no runner has anything left to do at once.
func (c *Cluster) Drain(runners []*runner.Runner) {
	c.T.Helper()
	for range 1000 {
		time.Sleep(plan.ConflictWait)
		before, more := len(c.Proposed), false
		for _, r := range runners {
			out, err := r.Reconcile(context.Background())
			if err != nil {
				c.T.Fatalf("%s: %v", r.Name, err)
			}
			at, queued := r.Queue.Next()
			more = more || out.Incomplete || queued && at == 0
		}
		if len(c.Proposed) == before && !more {
			return
		}
	}
	c.T.Fatalf("the controllers do not come to rest: %s", c.Proposed[len(c.Proposed)-1].Ops[0].Key)
}

// CountReads is how many objects a function asks the decoder for, cached or not.
func (c *Cluster) CountReads(do func()) int {
	c.Index.Current() // indexing earlier changes is not its work
	before, _ := c.Decoder.Stats()
	do()
	after, _ := c.Decoder.Stats()
	return int(after - before)
}
