package controllers

import (
	"context"
	"time"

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
	"github.com/shepherd-project/shepherd/controllers/internal/ingress"
	"github.com/shepherd-project/shepherd/controllers/internal/issuer"
	"github.com/shepherd-project/shepherd/controllers/internal/job"
	"github.com/shepherd-project/shepherd/controllers/internal/loadbalancer"
	"github.com/shepherd-project/shepherd/controllers/internal/namespace"
	"github.com/shepherd-project/shepherd/controllers/internal/networkpolicy"
	"github.com/shepherd-project/shepherd/controllers/internal/nodefailure"
	"github.com/shepherd-project/shepherd/controllers/internal/nodelifecycle"
	"github.com/shepherd-project/shepherd/controllers/internal/persistentvolume"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/podtemplate"
	"github.com/shepherd-project/shepherd/controllers/internal/quota"
	"github.com/shepherd-project/shepherd/controllers/internal/rbac"
	"github.com/shepherd-project/shepherd/controllers/internal/rebalance"
	"github.com/shepherd-project/shepherd/controllers/internal/replicatedvolume"
	"github.com/shepherd-project/shepherd/controllers/internal/runner"
	"github.com/shepherd-project/shepherd/controllers/internal/scheduling"
	"github.com/shepherd-project/shepherd/controllers/internal/service"
	"github.com/shepherd-project/shepherd/controllers/internal/statefulset"
	"github.com/shepherd-project/shepherd/controllers/internal/tokensecret"
	"github.com/shepherd-project/shepherd/controllers/internal/volumemover"
)

// controllers is the one list of the controllers. Each call returns them with new state.
// cluster/server/leader.go starts them, together with the leader's work that does I/O.
func controllers(t *leaderTerm) []plan.Controller {
	c := &t.Config
	return []plan.Controller{
		bootstrap.Controller(c, bootstrap.APIServers{Addresses: t.Servers, RootCA: t.RootCA, ClientCA: t.ClientCA, FrontProxyCA: t.FrontProxyCA}),
		bootstrap.RoleController(c, t.Members),
		rbac.Controller(c),
		apiservice.Controller(c, t.Aggregator),
		flowschema.Controller(c),
		certificate.Controller(c, certificate.Signer(t.IssueUser)),
		tokensecret.Controller(c, t.FillTokenSecret, t.RootCA),
		scheduling.Controller(c, t.metrics.scheduler),
		persistentvolume.Controller(c),
		attachdetach.Controller(c, t.gatherAges),
		replicatedvolume.Controller(c),
		volumemover.Controller(c),
		volumemover.TargetController(c),
		disruption.Controller(c),
		quota.Controller(c),
		deployment.Controller(c, t.Proxies),
		deployment.LostClientsController(c),
		rebalance.Controller(c),
		daemonset.Controller(c),
		statefulset.Controller(c),
		job.Controller(c),
		cronjob.Controller(c),
		podtemplate.Controller(c),
		autoscaler.Controller(c, autoscaler.Sources{Usage: t.Usage, Adapter: t.Aggregator, Index: t.Index, Logger: t.Logger}),
		service.Controller(c),
		service.IPAddressController(c),
		service.EndpointsController(c),
		networkpolicy.Controller(c),
		loadbalancer.Controller(c, t.Servers, t.gatherAges),
		ingress.Controller(c),
		issuer.Controller(c, t.clusterCAs, t.ReplacedCA),
		nodefailure.Controller(c, t.Probes, t.agentResponds),
		nodefailure.SilenceController(c, t.Probes, t.Agents, t.gatherAges),
		nodelifecycle.Controller(c, t.gatherAges),
		garbage.Controller(c),
		garbage.CRDController(c),
		namespace.Controller(c, t.Aggregator),
	}
}

// newLoops returns a new loop for each controller.
func newLoops(t leaderTerm) []*Loop {
	env := t.env()
	var loops []*Loop
	for _, c := range controllers(&t) {
		r := runner.New(env, c)
		loops = append(loops, &Loop{
			name: c.Name, period: c.Period, reconcile: r.Reconcile,
			store: t.Store, changes: r, external: c.Poll, beside: c.Background, kick: r.Reviews.Wake,
			stopTimeout: t.Config.StopTimeout, fatal: t.Fatal, metrics: t.metrics, runner: t.runner, logger: t.Logger,
			log: reconcileLog{showWork: t.Config.LogReconciles},
		})
	}
	return loops
}

// env fills in the optional dependencies, and returns what the runners of this term share.
func (t *leaderTerm) env() *runner.Env {
	if t.Index == nil {
		t.Index = index.New(t.Store)
	}
	return &runner.Env{
		Term: t.term, Leading: t.leading, Store: t.Store, Index: t.Index, Decoder: t.Decoder, Admission: t.admissionChain(),
		Propose: t.Propose, Now: t.Now, Rand: t.Rand, Config: &t.Config, Logger: t.Logger,
		Conflicts: t.metrics.conflicts, PlannedKeys: t.metrics.keys, Queues: t.metrics.queues,
	}
}

// agentResponds makes a request to a node's agent.
func (t *leaderTerm) agentResponds(ctx context.Context, node string) bool {
	if t.Usage == nil {
		return false
	}
	_, err := t.Usage(ctx, []string{node})
	return err == nil
}

// gatherAges asks a quorum of the servers for each node's heartbeat age. Without a response, this
// pass marks no node as lost.
func (t *leaderTerm) gatherAges(ctx context.Context, w *plan.World) {
	ages, err := t.Ages(ctx)
	if err != nil {
		if ctx.Err() == nil && t.leading() {
			t.Logger.Warn("node heartbeats are unavailable, skipping node health checks", "error", err)
		}
		return
	}
	if ages == nil {
		ages = map[string]time.Duration{}
	}
	if t.TimeoutScale != nil {
		w.TimeoutScale = t.TimeoutScale()
	}
	if w.Ages = ages; t.Probes != nil && !t.Config.DisableEarlyFailover {
		w.Reports = t.Probes.ProbeReports()
	}
}

// clusterCAs returns the certificates of the cluster's own CAs, in PEM.
func (t *leaderTerm) clusterCAs() (all string) {
	for _, ca := range []func() string{t.RootCA, t.FrontProxyCA} {
		if ca != nil {
			all += ca() + "\n"
		}
	}
	return all
}
