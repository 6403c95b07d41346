package runner

import (
	"context"
	"encoding/binary"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/shepherd-project/shepherd/api/base/loop"
	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/admit"
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/workqueue"
	"github.com/shepherd-project/shepherd/fsm"
)

// Env is what the runners of one term of leadership share. All fields but Queues must be set;
// controllers.Deps describes those that come from the server.
type Env struct {
	Term    uint64
	Leading func() bool // reports whether this server still leads in that term

	Store     *fsm.Store
	Index     *index.Index
	Decoder   *resource.Decoder
	Admission admit.Chain
	Propose   func(context.Context, fsm.Command) (fsm.Result, error)
	Now       func() time.Time
	Rand      *rand.Rand // only New draws from it
	Config    *config.Config
	Logger    hclog.Logger

	Conflicts, PlannedKeys *prometheus.CounterVec // by controller
	Queues                 *workqueue.Metrics
}

// Runner runs one controller for one term. One goroutine calls Reconcile, and another IsKick.
type Runner struct {
	plan.Controller
	env   *Env
	world plan.World // the part that all passes share
	// problems are those that last, so that each problem is logged only once.
	problems map[string]bool
	uptime   func() time.Duration
	backlog
	Reviews  *admit.Reviews
	lastKick uint64 // the revision of the last kick; only IsKick uses it
	// kickedAt is the uptime of the first kick since the last reconcile began, or 0.
	kickedAt atomic.Int64
}

// New returns the runner of a controller for one term.
func New(env *Env, c plan.Controller) *Runner {
	b := backlog{Queue: workqueue.New(), batchKeys: passKeys, sweep: workqueue.Sweep{Resources: c.Sweeps, More: c.MoreSweeps}, blocked: map[fsm.Key][]error{}}
	if env.Queues != nil {
		b.Queue.Measure(env.Queues, c.Name)
	}
	return &Runner{Controller: c, env: env, backlog: b, Reviews: admit.NewReviews(c.Name), uptime: stopwatch(), world: plan.World{
		Decoder: env.Decoder, Rand: deriveRand(env.Rand), Config: env.Config, Nodes: plan.NodeCache{},
	}}
}

// needsReconcile is the decision of IsKick.
func (r *Runner) needsReconcile(e fsm.Event) bool {
	kind := e.Object.Key.Resource
	watchedChange := r.Watches(kind) && (r.Kicks == nil || r.Kicks(e))
	tooManyUnread := r.Affects != nil && e.Revision-r.lastKick >= maxUnread
	return watchedChange || r.followsAdmission(kind) || tooManyUnread
}

// followsAdmission reports whether a change of the resource may let admission accept what it has refused.
func (r *Runner) followsAdmission(resource string) bool {
	mayAdmitRetry := r.RetryOnAdmissionChange && slices.Contains(admissionKinds, resource)
	changesAdmission := !r.SkipAdmission && configuresAdmission(resource)
	return mayAdmitRetry || changesAdmission
}

// MayKick reports whether a change of the resource can be a kick that must not wait. It is safe for concurrent use.
func (r *Runner) MayKick(resource string) bool {
	return r.Watches(resource) || r.followsAdmission(resource)
}

// IsKick reports whether a change should start a reconcile.
func (r *Runner) IsKick(e fsm.Event) bool {
	kick := r.needsReconcile(e)
	if kick {
		r.lastKick = e.Revision
		r.kickedAt.CompareAndSwap(0, int64(r.uptime()))
	}
	return kick
}

// logProblems warns of the problems that are new.
func (r *Runner) logProblems(problems []error) {
	now := make(map[string]bool, len(problems))
	for _, problem := range problems {
		now[problem.Error()] = true
		if !r.problems[problem.Error()] {
			r.env.Logger.Warn("cannot reconcile an object", "name", r.Name, "error", problem)
		}
	}
	r.problems = now
}

// deriveRand makes a new random source that is seeded from another one.
func deriveRand(parent *rand.Rand) *rand.Rand {
	var seed [32]byte
	for i := 0; i < len(seed); i += 8 {
		binary.LittleEndian.PutUint64(seed[i:], parent.Uint64())
	}
	return rand.New(rand.NewChaCha8(seed))
}

// Result is what one reconcile has done, and when the next one is due.
type Result struct {
	Changes int
	// After, if positive, is the longest time until the next reconcile. It is for
	// deadlines, which no event announces.
	After time.Duration
	// Waited is the time that it spent waiting for the log.
	Waited time.Duration
	// Incomplete is set while a full sweep is running.
	Incomplete bool
}

// ErrLeadershipLost is returned by a reconcile if this server does not lead any more.
var ErrLeadershipLost = loop.ErrLeadershipLost
