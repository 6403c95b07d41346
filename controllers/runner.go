package controllers

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/api/admission"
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

// controller is an entry of the list: a planner, and when it runs.
type controller struct {
	name   string
	period time.Duration
	// steady: the period never grows. The planner looks at things that change with
	// time, without an event.
	steady bool
	// kinds are the resources whose changes matter; nil means all. They make the controller run
	// at once, unless kicks is set and returns false.
	kinds []string
	kicks func(fsm.Event) bool
	// affects turns a change into the keys to plan. Without it, every reconcile plans everything.
	affects func(*impact)
	// sweeps are the resources whose keys the ticks go through, in slices. Without any, every
	// tick plans everything.
	sweeps []string
	// custom: all custom kinds count as kinds. sweepsMore adds to sweeps.
	custom     bool
	sweepsMore func(*fsm.View) []string
	// admits: it creates objects under admission control. A change of admissionKinds queues the
	// keys that are blocked.
	admits bool
	// exempt: its writes skip admission. No quota or webhook may keep the cluster from starting,
	// or from moving pods off a dead node: the webhook itself may have run there.
	exempt bool
	// servers: a change of the API servers or their fitness makes it run at once, too.
	servers bool
	// poll, if set, describes another input from outside the store. A change of it is a kick.
	poll func(*generation) string
	// gather, if set, adds to the world what is not in the state.
	gather func(context.Context, *generation, *world)
	plan   func(*world) (*plan, error)
}

// controllers is the one list of everything that runs on the leader.
func controllers(c *Config) []controller {
	return []controller{
		{name: "bootstrap", exempt: true, period: c.NamespacePeriod, plan: planBootstrap, affects: affectsBootstrap, gather: gatherServers, servers: true, steady: true, kicks: kicksBootstrap,
			kinds:  []string{resNamespaces, resServiceAccounts, resConfigMaps, resServices, resEndpointSlices, resServiceCIDRs, resPriorityClasses, resRoles, fsm.ReservationResource},
			sweeps: []string{resNamespaces}},
		{name: "rights", exempt: true, period: c.NamespacePeriod, plan: planRights, kicks: kicksOnLevel,
			kinds: []string{resClusterRoles, resClusterRoleBindings, fsm.ReservationResource}},
		{name: "api services", exempt: true, period: c.NamespacePeriod, plan: planAPIServices, gather: gatherAvailability, poll: pollAvailability, kicks: kicksOnLevel,
			kinds: []string{resAPIServices, resDefinitions, fsm.ReservationResource}},
		{name: "flow schemas", period: c.NamespacePeriod, plan: planFlowSchemas,
			kinds: []string{resFlowSchemas, resPriorityLevels}},
		{name: "certificates", period: c.NamespacePeriod, plan: planCertificates, affects: affectsItself,
			kinds:  []string{resCertificateRequests},
			sweeps: []string{resCertificateRequests}},
		{name: "scheduler", exempt: true, period: c.SchedulerPeriod, plan: planScheduling, affects: affectsScheduling,
			kinds: []string{resPods, resNodes, resClaims, resVolumes, resStorageClasses, resNamespaces, resCSIDrivers, resCSINodes, resCapacities, resAttachments}},
		{name: "storage", period: c.ReplicationPeriod, plan: planStorage, affects: affectsStorage, admits: true,
			kinds:  []string{resClaims, resVolumes, resStorageClasses, resPods, resNodes, resAttributesClasses, resAttachments},
			sweeps: []string{resClaims, resVolumes, resPods, resAttributesClasses}},
		{name: "attach", exempt: true, period: c.ReplicationPeriod, plan: planAttachments, affects: affectsAttachments, gather: gatherRequestedAges,
			kinds:  []string{resAttachments, resVolumes, resClaims, resPods, resNodes, resCSIDrivers},
			sweeps: []string{resVolumes, resAttachments, resNodes}},
		{name: "disruption", period: c.ReplicationPeriod, plan: planDisruptionBudgets, affects: affectsDisruptionBudgets, custom: true,
			kinds:  []string{resDisruptionBudgets, resPods, resDeployments, resReplicaSets, resStatefulSets, resReplicationControllers},
			sweeps: []string{resDisruptionBudgets}},
		{name: "quota", period: c.ReplicationPeriod, plan: planQuotas, affects: affectsQuotas, kicks: kicksQuotas,
			sweeps: []string{resQuotas}},
		{name: "replication", period: c.ReplicationPeriod, plan: planReplication, affects: affectsReplication, admits: true,
			kinds:  []string{resDeployments, resReplicaSets, resReplicationControllers, resPods},
			sweeps: []string{resDeployments, resReplicaSets, resReplicationControllers}},
		{name: "daemon sets", period: c.ReplicationPeriod, plan: planDaemonSets, affects: affectsDaemonSets, admits: true,
			kinds:  []string{resDaemonSets, resControllerRevisions, resPods, resNodes},
			sweeps: []string{resDaemonSets}},
		{name: "stateful sets", period: c.ReplicationPeriod, plan: planStatefulSets, affects: affectsStatefulSets, admits: true,
			kinds:  []string{resStatefulSets, resControllerRevisions, resPods, resClaims},
			sweeps: []string{resStatefulSets}},
		{name: "job", period: c.ReplicationPeriod, plan: planJobs, affects: affectsJobs, admits: true,
			kinds:  []string{resJobs, resPods, resNodes},
			sweeps: []string{resJobs, resPods}},
		{name: "cron job", period: c.ReplicationPeriod, plan: planCronJobs, affects: affectsCronJobs, admits: true,
			kinds:  []string{resCronJobs, resJobs},
			sweeps: []string{resCronJobs}},
		{name: "templates", period: 6 * c.ReplicationPeriod, plan: planTemplates, affects: affectsTemplates, kicks: kicksTemplates,
			sweeps: templateKinds},
		{name: "autoscaler", period: c.AutoscalerPeriod, plan: planAutoscalers, gather: gatherMetrics, steady: true, kinds: []string{}},
		{name: "service", period: c.ServicePeriod, plan: planServices, affects: affectsServices,
			kinds:  []string{resServices, resEndpointSlices, resPods, resNodes, fsm.ReservationResource},
			sweeps: []string{resServices, resEndpointSlices}},
		{name: "address", period: c.ServicePeriod, plan: planIPAddresses, affects: affectsIPAddresses,
			kinds:  []string{fsm.ReservationResource, resIPAddresses},
			sweeps: []string{fsm.ReservationResource, resIPAddresses}},
		{name: "endpoints", period: c.ServicePeriod, plan: planEndpoints, affects: affectsEndpoints,
			kinds:  []string{resServices, resEndpointSlices, resEndpoints},
			sweeps: []string{resServices, resEndpointSlices, resEndpoints}},
		{name: "network policy", period: c.ServicePeriod, plan: planPolicyPeers, affects: affectsPolicyPeers,
			kinds:  []string{resNetworkPolicies, resEndpointSlices, resPods, resNamespaces},
			sweeps: []string{resNetworkPolicies, resEndpointSlices}},
		{name: "load balancer", period: c.ServicePeriod, plan: planLoadBalancers, affects: affectsLoadBalancers, gather: gatherHolders,
			kinds: []string{resServices, resEndpointSlices, resNodes}},
		{name: "node", exempt: true, period: c.NodePeriod, plan: planNodes, affects: affectsItself, gather: gatherAges, steady: true,
			kinds: []string{resNodes}},
		{name: "garbage", period: c.GCPeriod, plan: planGarbage, affects: affectsGarbage, kicks: kicksGarbage,
			sweeps: collected(), sweepsMore: customResources},
		{name: "custom resources", period: c.GCPeriod, plan: planDefinitions, affects: affectsDefinitions, kicks: kicksDefinitions, custom: true,
			kinds: []string{resDefinitions}},
		{name: "namespace", period: c.NamespacePeriod, plan: planNamespaces, affects: affectsNamespaces, gather: gatherAwaited, kicks: kicksNamespaces,
			sweeps: []string{resNamespaces}},
	}
}

// newLoops makes new loops for all controllers.
func newLoops(g generation) []*Loop {
	var loops []*Loop
	for _, c := range controllers(&g.Config) {
		loops = append(loops, newRunner(&g, c).loop())
	}
	return loops
}

// runner is the reconcile of a Loop: it calls a planner and proposes what that returns.
type runner struct {
	controller
	g     *generation
	world world // what stays the same during the generation
	// problems are those that last, so that each problem is logged only once.
	problems map[string]bool
	uptime   func() time.Duration
	backlog
	reviews  *reviews
	kickedAt uint64 // the revision of the last kick; for watches alone
}

func newRunner(g *generation, c controller) *runner {
	g.index() // before the loops share it
	if g.Admission == nil {
		g.Admission = admission.New(admission.Config{Decoder: g.Decoder, EvictionGrace: g.Config.EvictionGrace})
	}
	b := backlog{queue: workqueue.New(), sweep: workqueue.Sweep{Resources: c.sweeps, More: c.sweepsMore}, troubled: map[fsm.Key][]error{}}
	return &runner{controller: c, g: g, backlog: b, reviews: newReviews(c.name), uptime: stopwatch(), world: world{
		decoder: g.Decoder, rand: derive(g.Rand), config: &g.Config, memory: newMemory(), issueUser: g.IssueUser,
	}}
}

func (r *runner) loop() *Loop {
	var outside func() string
	if r.servers && r.g.Servers != nil {
		outside = func() string { return fmt.Sprint(r.g.Servers()) }
	}
	if r.poll != nil {
		outside = func() string { return r.poll(r.g) }
	}
	return &Loop{
		name: r.name, period: r.period, reconcile: r.reconcile,
		store: r.g.Store, watches: r.watches, outside: outside, kick: r.reviews.wake, background: &r.reviews.workers,
		stopTimeout: r.g.Config.StopTimeout, fatal: r.g.Fatal, metrics: r.g.metrics, logger: r.g.Logger,
	}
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
func (r *runner) propose(ctx context.Context, p *plan) (reconcileResult, error) {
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
				applied, complete, err := r.runBatch(ctx, chain, p.batches[&chain[0]])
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
			r.g.metrics.conflicts.WithLabelValues(r.name).Inc()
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

// gatherServers reads the addresses of the API servers, and the certificate by which they
// are known.
func gatherServers(_ context.Context, g *generation, w *world) {
	if g.Servers != nil {
		w.servers, w.unfit = g.Servers()
	}
	if g.RootCA != nil {
		w.rootCA, w.extensions.frontProxyCA = g.RootCA(), g.FrontProxyCA
	}
}

// gatherAges asks a majority of the servers how long ago each node was heard of.
// Without an answer, no node is judged in this pass.
func gatherAges(ctx context.Context, g *generation, w *world) {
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

// gatherHolders does both for load balancers; the nodes' ages only if there are any.
func gatherHolders(ctx context.Context, g *generation, w *world) {
	gatherServers(ctx, g, w)
	if w.memory.balancing {
		gatherAges(ctx, g, w)
	}
}
