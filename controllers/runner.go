package controllers

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/shepherd-project/shepherd/api/admission"
	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/workqueue"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	// proposals is how many commands of one controller are under way at once. The log
	// writes several of them together.
	proposals = 64
	// conflictWait is how long a controller waits after a refused command before it
	// plans again, if no change makes it run sooner.
	conflictWait = 100 * time.Millisecond
	// passTime is how long a controller proposes what it has planned before it plans again.
	// One user can make work for minutes, and what others change meanwhile must not wait.
	passTime = time.Second
)

// plannerFunc computes the commands that bring the keys in the world's scope to their desired
// state. It reads no clock and does no I/O.
type plannerFunc = func(*world) (*plan, error)

// gatherFunc adds inputs from outside the store to a world, before the planner runs. It may do I/O.
type gatherFunc = func(context.Context, *world)

// controller is a planner and its triggers. It serves one term of leadership. One goroutine
// calls affects, gather and plan, so they may share state; kicks and poll run concurrently.
type controller struct {
	name   string // in logs and metrics
	period time.Duration
	// steady turns off the idle backoff, for planners whose inputs change without an event.
	steady bool
	// kinds are the watched resources; nil means all. A change of one starts a reconcile,
	// unless kicks is set and returns false.
	kinds []string
	kicks func(fsm.Event) bool
	// custom adds all custom resources to kinds.
	custom bool
	// affects maps a change to the keys to plan. Without it, every reconcile plans everything.
	affects func(*impact)
	// sweeps are the resources whose keys the periodic resync plans, in slices. Without any, every
	// tick plans everything. sweepsMore adds resources at the start of each round.
	sweeps     []string
	sweepsMore func(*fsm.View) []string
	// admits requeues the blocked keys when a quota, limit range or other input of admission changes.
	admits bool
	// exempt lets all writes skip admission. No quota or webhook may keep the cluster from starting,
	// or from moving pods off a dead node: the webhook itself may have run there.
	exempt bool
	// always runs a pass in every reconcile, even if no key is queued.
	always bool
	// poll, if set, describes an input from outside the store. A change of it starts a reconcile.
	poll   func() string
	gather gatherFunc // may be nil
	plan   plannerFunc
}

// controllers is the one list of everything that runs on the leader. Each call returns
// controllers with new state.
func controllers(g *generation) []controller {
	c := &g.Config
	return []controller{
		bootstrapController(c, apiServers{Addresses: g.Servers, RootCA: g.RootCA, FrontProxyCA: g.FrontProxyCA}),
		rbacController(c),
		apiServiceController(c, g.Aggregator),
		flowSchemaController(c),
		certificateController(c, signer(g.IssueUser)),
		schedulingController(c),
		storageController(c),
		attachController(c, g.gatherAges),
		disruptionController(c),
		quotaController(c),
		replicationController(c),
		daemonSetController(c),
		statefulSetController(c),
		jobController(c),
		cronJobController(c),
		templateController(c),
		autoscalerController(c, metricSources{Usage: g.Usage, Adapter: g.Aggregator, Index: g.Index, Logger: g.Logger}),
		serviceController(c),
		ipAddressController(c),
		endpointsController(c),
		networkPolicyController(c),
		loadBalancerController(c, g.Servers, g.gatherAges),
		nodeController(c, g.gatherAges),
		garbageController(c),
		definitionController(c),
		namespaceController(c, g.Aggregator),
	}
}

// newLoops returns a new loop for each controller.
func newLoops(g generation) []*Loop {
	env := g.env()
	var loops []*Loop
	for _, c := range controllers(&g) {
		r := newRunner(env, c)
		loops = append(loops, &Loop{
			name: c.name, period: c.period, reconcile: r.reconcile,
			store: g.Store, watches: r.watches, outside: c.poll, kick: r.reviews.wake, background: &r.reviews.workers,
			stopTimeout: g.Config.StopTimeout, fatal: g.Fatal, metrics: g.metrics, logger: g.Logger,
		})
	}
	return loops
}

// env fills in the optional dependencies, and returns what the runners of this term share.
func (g *generation) env() *runnerEnv {
	if g.Index == nil {
		g.Index = index.New(g.Store)
	}
	if g.Admission == nil {
		g.Admission = admission.New(admission.Config{Decoder: g.Decoder, EvictionGrace: g.Config.EvictionGrace})
	}
	return &runnerEnv{
		term: g.term, leading: g.leading, Store: g.Store, Index: g.Index, Decoder: g.Decoder, Admission: g.Admission,
		Propose: g.Propose, Now: g.Now, Rand: g.Rand, Config: &g.Config, Logger: g.Logger,
		Conflicts: g.metrics.conflicts, PlannedKeys: g.metrics.keys,
	}
}

// runnerEnv is what the runners of one term of leadership share. All fields must be set;
// controllers.Deps describes those that come from the server.
type runnerEnv struct {
	term    uint64
	leading func() bool // reports whether this server still leads in that term

	Store     *fsm.Store
	Index     *index.Index
	Decoder   *resource.Decoder
	Admission *admission.Chain
	Propose   func(context.Context, fsm.Command) (fsm.Result, error)
	Now       func() time.Time
	Rand      *rand.Rand // only newRunner draws from it
	Config    *Config
	Logger    hclog.Logger

	Conflicts, PlannedKeys *prometheus.CounterVec // by controller
}

// runner is the reconcile of a Loop: it calls a planner and proposes what that returns.
type runner struct {
	controller
	g     *runnerEnv
	world world // what stays the same during the generation
	// problems are those that last, so that each problem is logged only once.
	problems map[string]bool
	uptime   func() time.Duration
	backlog
	reviews  *reviews
	kickedAt uint64 // the revision of the last kick; for watches alone
}

// newRunner returns the runner of a controller for one term.
func newRunner(env *runnerEnv, c controller) *runner {
	b := backlog{queue: workqueue.New(), sweep: workqueue.Sweep{Resources: c.sweeps, More: c.sweepsMore}, troubled: map[fsm.Key][]error{}}
	return &runner{controller: c, g: env, backlog: b, reviews: newReviews(c.name), uptime: stopwatch(), world: world{
		decoder: env.Decoder, rand: derive(env.Rand), config: env.Config, nodes: nodeCache{},
	}}
}

func (c *controller) follows(resource string) bool {
	return c.kinds == nil || slices.Contains(c.kinds, resource) || c.custom && isCustom(resource)
}

// watches reports whether a change is a kick. It runs beside reconcile.
func (r *runner) watches(e fsm.Event) bool {
	kind := e.Object.Key.Resource
	kick := r.follows(kind) && (r.kicks == nil || r.kicks(e)) || r.admits && slices.Contains(admissionKinds, kind) ||
		!r.exempt && configuresAdmission(kind) ||
		r.affects != nil && e.Revision-r.kickedAt >= maxUnread
	if kick {
		r.kickedAt = e.Revision
	}
	return kick
}

// logProblems warns of the problems that are new.
func (r *runner) logProblems(problems []error) {
	now := make(map[string]bool, len(problems))
	for _, problem := range problems {
		now[problem.Error()] = true
		if !r.problems[problem.Error()] {
			r.g.Logger.Warn("cannot reconcile an object", "name", r.name, "error", problem)
		}
	}
	r.problems = now
}

// byTurns orders chains so that the namespaces take turns: whoever has made most of the work
// waits longest.
func byTurns(chains [][]fsm.Command) [][]fsm.Command {
	var rounds [][][]fsm.Command
	had := map[string]int{} // turns, by namespace
	for _, chain := range chains {
		namespace := ""
		for _, op := range chain[0].Ops[:min(1, len(chain[0].Ops))] {
			namespace = op.Key.Namespace
		}
		turn := had[namespace]
		if turn == len(rounds) {
			rounds = append(rounds, nil)
		}
		rounds[turn] = append(rounds[turn], chain)
		had[namespace]++
	}
	return slices.Concat(rounds...)
}

// propose proposes the chains, several at once. What it does not come to is planned again.
func (r *runner) propose(ctx context.Context, p *plan, batches quotaBatches) (reconcileResult, error) {
	if len(p.chains) == 0 {
		return reconcileResult{}, nil
	}
	var (
		mu     sync.Mutex
		out    reconcileResult
		first  error
		next   int
		chains = byTurns(p.chains)
	)
	pass, end := context.WithTimeout(context.WithoutCancel(ctx), passTime)
	defer end()
	take := func() []fsm.Command {
		mu.Lock()
		defer mu.Unlock()
		switch {
		case first != nil || next == len(chains):
			return nil
		case pass.Err() != nil:
			out.after = minWait
			return nil
		}
		next++
		return chains[next-1]
	}
	var workers sync.WaitGroup
	for range min(proposals, len(chains)) {
		workers.Go(func() {
			for chain := take(); chain != nil; chain = take() {
				applied, complete, err := r.runBatch(ctx, chain, batches[&chain[0]])
				mu.Lock()
				out.changes += applied
				if !complete {
					out.after = conflictWait
				}
				if err != nil && first == nil {
					first = err
				}
				mu.Unlock()
			}
		})
	}
	workers.Wait()
	return out, first
}

// run proposes the commands of a chain in order. complete is false if one was refused
// because the state had changed. An error ends the whole pass.
func (r *runner) run(ctx context.Context, chain []fsm.Command) (applied int, complete bool, err error) {
	for _, command := range chain {
		command.Term = r.g.term
		result, err := r.g.Propose(ctx, command)
		switch {
		case err != nil && (ctx.Err() != nil || !r.g.leading()):
			return applied, false, errDeposed
		case err != nil:
			return applied, false, fmt.Errorf("propose: %w", err)
		case result.Code == fsm.OK:
			applied++
		case result.Code == fsm.StaleTerm:
			return applied, false, errDeposed
		case result.Code == fsm.Conflict:
			r.g.Conflicts.WithLabelValues(r.name).Inc()
			r.g.Logger.Debug("conflict, retrying", "name", r.name, "object", result.FailedKey, "reason", result.Detail)
			return applied, false, nil
		case result.Code == fsm.Malformed:
			// It comes again in each pass, and may be due to what one user has written: all
			// others must not wait for it.
			r.g.Logger.Error("a planned command can never be applied", "name", r.name, "object", result.FailedKey, "reason", result.Detail)
			return applied, true, nil
		default:
			return applied, false, fmt.Errorf("propose: %s about %s: %s", result.Code, result.FailedKey, result.Detail)
		}
	}
	return applied, true, nil
}

// gatherAges asks a majority of the servers how long ago each node was heard of.
// Without an answer, no node is judged in this pass.
func (g *generation) gatherAges(ctx context.Context, w *world) {
	ages, err := g.Ages(ctx)
	if err != nil {
		if ctx.Err() == nil && g.leading() {
			g.Logger.Warn("node heartbeats are unavailable, skipping node health checks", "error", err)
		}
		return
	}
	if ages == nil {
		ages = map[string]time.Duration{}
	}
	w.ages = ages
}
