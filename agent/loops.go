package agent

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/shepherd-project/shepherd/agent/listwatch"
	"github.com/shepherd-project/shepherd/agent/network/pulse"
	"github.com/shepherd-project/shepherd/agent/remote"
	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/agent/upstream"
	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	// serverListInterval is how often the list of servers is asked for.
	serverListInterval = time.Minute
	// podSweepInterval is how often it is tried to remove what did not go with its pod.
	podSweepInterval = time.Minute
	// addressInterval is how often it is looked whether the machine still has its address.
	addressInterval = 2 * time.Second
	// followLimit is the longest pause between two attempts at a list.
	followLimit = 5 * time.Second
)

// loops wires the agent's parts to each other and starts them. yield ends them with a reason.
func (a *Agent) loops(ctx context.Context, m *machine, s *standing, yield context.CancelCauseFunc) (*loops, error) {
	l := &loops{ctx: ctx, logger: a.logger}
	events, err := newRecorder(a.client, a.cfg.NodeName, a.logger.Named("events"))
	if err != nil {
		return nil, err
	}
	services := newServiceWatch(a.client, a.transport, a.cfg.ExternalIPs, a.logger.Named("services"))
	services.node, services.addresses, services.events = a.cfg.NodeName, addressClaims{a.addresses, a.heartbeat}, events
	a.addresses.Trouble = services.tellTrouble
	a.network.UseServices(services)
	filter := &packetFilter{network: a.network, problems: a.problems, logger: a.logger.Named("network")}
	signs := pulse.New(services.setLost)
	nodes := newNodeWatch(a.cfg.NodeName, s.boot, a.network, filter, signs, a.revisions, a.logger.Named("nodes"))
	source := newPodSource(a.revisions)
	rollback := &rollbackGuard{path: filepath.Join(a.cfg.DataDir, "agent", "checkpoint.json"), node: a.cfg.NodeName, client: a.client,
		source: source, problems: a.problems, confirmation: nodes.rollbackConfirmation}
	if err := rollback.load(); err != nil {
		return nil, err
	}
	services.policies = newPolicyWatch(a.client, source.snapshot, a.network, services.changed, a.logger.Named("network"))
	a.network.UsePolicies(services.policies)
	m.addHugePages(a.runtime.HugePages())
	m.features = a.probeFeatures()
	pods := a.newPodManager(ctx, m, source, services, events)
	found := &names{cfg: &a.cfg.DNS, source: services, nodes: nodes.networks, keeper: a.dns, network: a.network, changed: pods.wakeAll,
		logger: a.logger.Named("dns"), kick: services.renamed, problems: a.problems}
	pods.names, pods.policies, pods.news = found, services.policies, nodes.report
	rec := &recovery{}
	node := &nodeReporter{cfg: &a.cfg, client: a.client.Nodes(), machine: m, logger: a.logger.Named("node"), kick: nodes.report,
		problem: rec.problem, images: a.images.Sizes, tunnel: a.network.TunnelOffer, standing: s, yield: yield, csi: a.csi,
		problems: nodeProblems{set: a.problems, events: events}}

	l.spawn("heartbeat", a.heartbeat.run)
	l.spawn("node", node.run)
	a.runCSI(l, pods, nodes)
	if !a.cfg.NodeIP.IsValid() {
		l.spawn("address", func(ctx context.Context) {
			every(ctx, a.logger, "address", addressInterval, nil, func(context.Context) { a.readdress(m, nodes.report) })
		})
	}
	l.spawn("cgroup", func(ctx context.Context) { every(ctx, a.logger, "cgroup", scopeInterval, nil, a.keepScope) })
	l.spawn("server list", a.learnServers)
	l.spawn("node watch", func(ctx context.Context) { a.follow(ctx, "node watch", nodes, nodes.follow(a.client.Nodes())) })
	l.spawn("routes", func(ctx context.Context) {
		every(ctx, a.logger, "routes", routeInterval, nodes.kick, nodes.apply)
	})
	a.watchNetwork(l, nodes.kick)
	l.spawn("nftables", func(ctx context.Context) { every(ctx, a.logger, "nftables", filterInterval, nil, filter.look) })
	l.spawn("peer liveness", func(ctx context.Context) { persist(ctx, a.logger, "peer liveness", time.Minute, signs.Run) })
	l.spawn("services", func(ctx context.Context) { filter.follow(ctx, services.changed) })
	l.spawn("service watch", func(ctx context.Context) { a.follow(ctx, "service watch", nodes, services.followServices()) })
	l.spawn("endpoint watch", func(ctx context.Context) { a.follow(ctx, "endpoint watch", nodes, services.followSlices()) })
	l.spawn("policy watch", func(ctx context.Context) { a.follow(ctx, "policy watch", nodes, services.policies.follow()) })
	l.spawn("volume watch", func(ctx context.Context) { a.follow(ctx, "volume watch", nodes, pods.local.follow(a.cfg.NodeName)) })
	l.spawn("deleted volumes", func(ctx context.Context) {
		every(ctx, a.logger, "deleted volumes", reclaimInterval, pods.local.kick, pods.local.reclaim)
	})
	l.spawn("service CIDR", services.followRange)
	l.spawn("health ports", func(ctx context.Context) {
		ports := newHealthPorts(services, a.logger.Named("services"))
		every(ctx, a.logger, "health ports", a.cfg.SyncInterval, nil, ports.look)
		ports.look(ctx)
	})
	l.spawn("addresses", func(ctx context.Context) { persist(ctx, a.logger, "addresses", 5*time.Second, a.addresses.Run) })
	l.spawn("names", func(ctx context.Context) { found.run(ctx, a.cfg.SyncInterval) })
	l.spawn("pod watch", func(ctx context.Context) { a.follow(ctx, "pod watch", nodes, rollback.follow()) })
	l.spawn("checkpoints", func(ctx context.Context) { persist(ctx, a.logger, "checkpoints", followLimit, rollback.run) })
	l.spawn("pod addresses", func(ctx context.Context) { forward(ctx, nodes.pods, source.changed) })
	l.wg.Go(func() { a.runPods(l, pods, rec, nodes.report) })
	l.spawn("pod cleanup", func(ctx context.Context) {
		every(ctx, a.logger, "pod cleanup", podSweepInterval, nil, func(ctx context.Context) {
			if err := errors.Join(a.runtime.Sweep(ctx), a.volumes.Sweep(ctx)); err != nil {
				a.logger.Debug("cleanup deferred again", "error", err) // it was said when it was set aside
			}
		})
	})
	if a.cfg.PodLogDir != "" {
		shown := newCollected(&a.cfg, runtime.LogsDir(a.cfg.DataDir))
		l.spawn("pod logs", func(ctx context.Context) { every(ctx, a.logger, "pod logs", a.cfg.SyncInterval, nil, shown.look) })
	}
	usage := newUsageWatch(a.runtime, a.logger.Named("usage"))
	l.spawn("usage", func(ctx context.Context) { every(ctx, a.logger, "usage", usageInterval, nil, usage.look) })
	l.spawn("status", pods.reporter.run)
	l.spawn("events", events.run)
	l.spawn("images", func(ctx context.Context) { pods.puller.importLocal(); <-ctx.Done() })
	l.spawn("image cleanup", func(ctx context.Context) {
		every(ctx, a.logger, "image cleanup", sweepInterval, pods.puller.leftovers, pods.puller.sweep)
	})
	l.spawn("registry settings", func(ctx context.Context) {
		every(ctx, a.logger, "registry settings", registryCheckInterval, nil, a.checkRegistries)
	})
	l.spawn("unused layers", func(ctx context.Context) {
		every(ctx, a.logger, "unused layers", sweepInterval, nil, pods.puller.prune)
	})
	streams := a.newStreams(pods, services, usage)
	l.spawn("streams", streams.run)
	if a.cfg.KubeletPort != 0 {
		l.spawn("kubelet port", func(ctx context.Context) {
			persist(ctx, a.logger, "kubelet port", followLimit, func(ctx context.Context) error { return a.serveKubeletPort(ctx, streams.handler) })
		})
	}
	l.after = append(l.after, pods.wait, pods.puller.wg.Wait)
	return l, nil
}

// newPodManager makes what looks after the pods. The cluster's names and policies are still
// to be given to it.
func (a *Agent) newPodManager(ctx context.Context, m *machine, source *podSource, services *serviceWatch, events *recorder) *podManager {
	pods := &podManager{
		cfg: &a.cfg, client: a.client, source: source, runtime: a.runtime, images: a.images, network: a.network, services: services,
		volumes: a.volumes, objects: objects{a.client}, reporter: newStatusReporter(a.client, a.logger.Named("status")),
		events: events, revisions: a.revisions, machine: m, problems: a.problems, logger: a.logger.Named("pods"), workers: map[string]*podWorker{},
		puller: newPuller(ctx, a.images, objects{a.client}, a.cfg.MaxParallelPulls, a.logger.Named("image")),
	}
	pods.probeCounts = newProbeCounts()
	pods.heard = a.heartbeat.fresh
	pods.local = newLocalVolumes(a.client, a.volumes, a.logger.Named("volume"))
	pods.reporter.latest, pods.reporter.sent = pods.find, pods.reported
	pods.puller.inUse = func() ([]string, error) { return runtime.LayersInUse(a.cfg.DataDir) }
	return pods
}

// runPods starts the loops that touch pods, once those of an earlier agent are found again.
func (a *Agent) runPods(l *loops, pods *podManager, rec *recovery, report chan struct{}) {
	if !rec.run(l.ctx, a, report) {
		return
	}
	if a.podManager.Store(pods); a.stopBy.Load() != nil {
		return
	}
	kick(a.heartbeat.kick) // the leases of old pods went on meanwhile
	l.spawn("runtime watch", pods.watchRuntime)
	l.spawn("fenced volumes", pods.releaseFenced)
	l.spawn("disk", func(ctx context.Context) {
		every(ctx, a.logger, "disk", diskInterval, nil, newDiskWatch(pods).collectImages(a.images).look)
	})
	l.spawn("memory", func(ctx context.Context) {
		every(ctx, a.logger, "memory", memoryInterval, nil, (&memoryWatch{m: pods}).look)
	})
	l.spawn("pids", func(ctx context.Context) {
		every(ctx, a.logger, "pids", pidInterval, nil, pidWatch{m: pods, count: a.runtime.PIDs}.look)
	})
	l.spawn("self-test", func(ctx context.Context) {
		pods.removeTestPod(ctx)
		every(ctx, a.logger, "self-test", startCheckInterval, nil, func(ctx context.Context) { pods.checkStarts(ctx, pods.selfTest) })
	})
	l.spawn("pod sync", func(ctx context.Context) {
		every(ctx, a.logger, "pod sync", a.cfg.SyncInterval, pods.source.changed, pods.sync)
	})
}

// newStreams makes the connections over which servers ask this agent.
func (a *Agent) newStreams(pods *podManager, services *serviceWatch, usage *usageWatch) *streams {
	logs := &logServer{runtime: a.runtime, find: pods.find, logger: a.logger.Named("logs")}
	remoteServer := remote.NewServer(remote.Config{
		Runtime: a.runtime, Find: pods.find, Logger: a.logger.Named("remote"),
		MaxClients: remote.DefaultMaxClients, Beat: remote.DefaultBeat,
	})
	mux := http.NewServeMux()
	mux.Handle("/containerLogs/", logs.handler())
	mux.Handle("POST "+wire.PathImages, &imageImporter{store: a.images, pods: pods})
	mux.HandleFunc("GET /network", a.serveNetwork)
	mux.Handle("GET /usage", usage)
	kubelet := &kubeletMetrics{node: a.cfg.NodeName, pods: a.runtime.Pods, space: pods.claimSpace, tls: a.cfg.TLS, logger: a.logger.Named("volume")}
	mux.Handle("GET /stats/summary", &summary{node: a.cfg.NodeName, usage: usage, find: pods.find, claims: kubelet.claims})
	mux.Handle("GET /metrics", newNodeMetrics(&networkMetrics{count: a.network.Counts, owners: services.owners}, pods.reporter.starts, a.csi.Metrics(), kubelet))
	measured := &containerMetrics{pods: a.runtime.Pods, stats: a.runtime.Stats, traffic: a.network.Traffic, find: pods.find, procfs: "/proc"}
	mux.Handle("GET /metrics/cadvisor", measured)
	mux.Handle("GET /metrics/resource", measured)
	mux.HandleFunc("POST /hang", a.serveHang)
	mux.Handle("GET /metrics/probes", metricsOf(pods.probeCounts))
	mux.Handle("GET /metrics/slis", metricsOf(newHealthCheck(a.problems)))
	mux.Handle("GET /diagnosis", a.diagnosis(pods.names))
	mux.HandleFunc("GET /healthz", func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("ok")) })
	mux.Handle("/", remoteServer)
	return &streams{pool: a.pool, handler: mux, logger: a.logger.Named("streams"), tell: services.setServer}
}

// recovery finds the pods of an earlier agent again. Its failure is the
// node's problem, which its status shows, and is tried again.
type recovery struct{ failed atomic.Pointer[error] }

// problem returns the error of the last attempt.
func (r *recovery) problem() error {
	if err := r.failed.Load(); err != nil {
		return *err
	}
	return nil
}

// run reports false when ctx ended first.
func (r *recovery) run(ctx context.Context, a *Agent, report chan struct{}) bool {
	again := retry{base: time.Second, limit: 30 * time.Second}
	for {
		err := errors.New("panic")
		guard(a.logger, "recovery", func() { err = a.runtime.Recover(ctx) })
		if err == nil {
			if r.failed.Swap(nil) != nil {
				kick(report)
			}
			return true
		}
		if ctx.Err() != nil {
			return false
		}
		a.logger.Error("cannot recover existing pods, retrying", "error", err)
		err = fmt.Errorf("recover pods: %w", err)
		r.failed.Store(&err)
		kick(report)
		if !pause(ctx, again.next()) {
			return false
		}
	}
}

// follow keeps a reflector running. A watch that ended in good order is
// replaced soon, a broken one after a longer pause with jitter: all the agents of
// a server that died have lost theirs at the same moment.
func (a *Agent) follow(ctx context.Context, name string, nodes *nodeWatch, f *listwatch.Reflector) {
	persist(ctx, a.logger, name, followLimit, func(ctx context.Context) error {
		for {
			if err := f.Run(ctx); !errors.Is(err, listwatch.ErrEnded) {
				pause(ctx, upstream.Spread(nodes.count()))
				return err
			}
			pause(ctx, upstream.Rewatch(nodes.count()))
		}
	})
}

// forward passes kicks from one channel to another.
func forward(ctx context.Context, from <-chan struct{}, to chan struct{}) {
	for {
		select {
		case <-from:
			kick(to)
		case <-ctx.Done():
			return
		}
	}
}

// learnServers asks for the list of servers, now and then, and soon again
// after a failure.
func (a *Agent) learnServers(ctx context.Context) {
	again := retry{base: time.Second, limit: serverListInterval}
	for ctx.Err() == nil {
		wait := serverListInterval
		if err := a.askServers(ctx); err == nil {
			again.reset()
		} else if ctx.Err() == nil {
			a.logger.Warn("cannot fetch the server list", "error", err)
			wait = again.next()
		}
		pause(ctx, wait)
	}
}

func (a *Agent) askServers(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	var list wire.ServerList
	if err := call(ctx, a.transport, http.MethodGet, wire.PathServers, nil, &list); err != nil {
		return err
	}
	var addrs []string
	for _, s := range list.Servers {
		addrs = append(addrs, s.Address)
	}
	return a.pool.Update(addrs)
}
