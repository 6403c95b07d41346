package controllers

import (
	"context"
	"time"

	"github.com/shepherd-project/shepherd/api/admission"
	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/controllers/internal/apiservice"
	"github.com/shepherd-project/shepherd/controllers/internal/attachdetach"
	"github.com/shepherd-project/shepherd/controllers/internal/autoscaler"
	"github.com/shepherd-project/shepherd/controllers/internal/bootstrap"
	"github.com/shepherd-project/shepherd/controllers/internal/certificate"
	"github.com/shepherd-project/shepherd/controllers/internal/cronjob"
	"github.com/shepherd-project/shepherd/controllers/internal/daemonset"
	"github.com/shepherd-project/shepherd/controllers/internal/deployment"
	"github.com/shepherd-project/shepherd/controllers/internal/disruption"
	"github.com/shepherd-project/shepherd/controllers/internal/flowschema"
	"github.com/shepherd-project/shepherd/controllers/internal/garbage"
	"github.com/shepherd-project/shepherd/controllers/internal/job"
	"github.com/shepherd-project/shepherd/controllers/internal/loadbalancer"
	"github.com/shepherd-project/shepherd/controllers/internal/namespace"
	"github.com/shepherd-project/shepherd/controllers/internal/networkpolicy"
	"github.com/shepherd-project/shepherd/controllers/internal/nodelifecycle"
	"github.com/shepherd-project/shepherd/controllers/internal/persistentvolume"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podtemplate"
	"github.com/shepherd-project/shepherd/controllers/internal/quota"
	"github.com/shepherd-project/shepherd/controllers/internal/rbac"
	"github.com/shepherd-project/shepherd/controllers/internal/runner"
	"github.com/shepherd-project/shepherd/controllers/internal/scheduling"
	"github.com/shepherd-project/shepherd/controllers/internal/service"
	"github.com/shepherd-project/shepherd/controllers/internal/statefulset"
)

// controllers is the one list of everything that runs on the leader. Each call returns
// controllers with new state.
func controllers(g *leaderTerm) []plan.Controller {
	c := &g.Config
	return []plan.Controller{
		bootstrap.Controller(c, bootstrap.APIServers{Addresses: g.Servers, RootCA: g.RootCA, FrontProxyCA: g.FrontProxyCA}),
		rbac.Controller(c),
		apiservice.Controller(c, g.Aggregator),
		flowschema.Controller(c),
		certificate.Controller(c, certificate.Signer(g.IssueUser)),
		scheduling.Controller(c),
		persistentvolume.Controller(c),
		attachdetach.Controller(c, g.gatherAges),
		disruption.Controller(c),
		quota.Controller(c),
		deployment.Controller(c),
		daemonset.Controller(c),
		statefulset.Controller(c),
		job.Controller(c),
		cronjob.Controller(c),
		podtemplate.Controller(c),
		autoscaler.Controller(c, autoscaler.Sources{Usage: g.Usage, Adapter: g.Aggregator, Index: g.Index, Logger: g.Logger}),
		service.Controller(c),
		service.IPAddressController(c),
		service.EndpointsController(c),
		networkpolicy.Controller(c),
		loadbalancer.Controller(c, g.Servers, g.gatherAges),
		nodelifecycle.Controller(c, g.gatherAges),
		garbage.Controller(c),
		garbage.CRDController(c),
		namespace.Controller(c, g.Aggregator),
	}
}

// newLoops returns a new loop for each controller.
func newLoops(g leaderTerm) []*Loop {
	env := g.env()
	var loops []*Loop
	for _, c := range controllers(&g) {
		r := runner.New(env, c)
		loops = append(loops, &Loop{
			name: c.Name, period: c.Period, reconcile: r.Reconcile,
			store: g.Store, isKick: r.IsKick, external: c.Poll, kick: r.Reviews.Wake, background: &r.Reviews.Workers,
			stopTimeout: g.Config.StopTimeout, fatal: g.Fatal, metrics: g.metrics, logger: g.Logger,
		})
	}
	return loops
}

// env fills in the optional dependencies, and returns what the runners of this term share.
func (g *leaderTerm) env() *runner.Env {
	if g.Index == nil {
		g.Index = index.New(g.Store)
	}
	if g.Admission == nil {
		g.Admission = admission.New(admission.Config{Decoder: g.Decoder, EvictionGrace: g.Config.EvictionGrace})
	}
	return &runner.Env{
		Term: g.term, Leading: g.leading, Store: g.Store, Index: g.Index, Decoder: g.Decoder, Admission: g.Admission,
		Propose: g.Propose, Now: g.Now, Rand: g.Rand, Config: &g.Config, Logger: g.Logger,
		Conflicts: g.metrics.conflicts, PlannedKeys: g.metrics.keys,
	}
}

// gatherAges asks a quorum of the servers for each node's heartbeat age. Without a response, this
// pass marks no node as lost.
func (g *leaderTerm) gatherAges(ctx context.Context, w *plan.World) {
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
	w.Ages = ages
}
