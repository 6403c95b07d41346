// Package simnode is a node for scripts/sim: the agent's own components over a Host that only
// pretends to run containers. No shipped program links it.
//
// Registration, clone detection, heartbeats, probes of other nodes, failover between servers, pod
// workers, fencing, volumes with their replication, CSI, the routing table, status and events are the real
// code. The Host replaces the runtime, the pod network, images and DNS.
//
// Run needs the edited runtime of scripts/sim. A Machine is the same node for an ordinary synctest bubble.
package simnode

import (
	"context"
	"crypto/tls"
	"net"
	"net/http"
	"net/netip"
	"path/filepath"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/host/problem"
	"github.com/shepherd-project/shepherd/agent/image/imagepull"
	"github.com/shepherd-project/shepherd/agent/ingress/routesync"
	"github.com/shepherd-project/shepherd/agent/internal/heartbeat"
	"github.com/shepherd-project/shepherd/agent/internal/machine"
	"github.com/shepherd-project/shepherd/agent/internal/nodestatus"
	"github.com/shepherd-project/shepherd/agent/internal/podsource"
	"github.com/shepherd-project/shepherd/agent/internal/podstatus"
	"github.com/shepherd-project/shepherd/agent/internal/podsync"
	"github.com/shepherd-project/shepherd/agent/internal/selftest"
	"github.com/shepherd-project/shepherd/agent/network/netsync"
	"github.com/shepherd-project/shepherd/agent/upstream"
	"github.com/shepherd-project/shepherd/agent/upstream/apiclient"
	"github.com/shepherd-project/shepherd/agent/upstream/events"
	"github.com/shepherd-project/shepherd/agent/upstream/nodewatch"
	"github.com/shepherd-project/shepherd/agent/volume"
	"github.com/shepherd-project/shepherd/agent/volume/csi"
	"github.com/shepherd-project/shepherd/agent/volume/localvolume"
	"github.com/shepherd-project/shepherd/agent/volume/replicas"
	"github.com/shepherd-project/shepherd/api/base/datadir"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
	"github.com/shepherd-project/shepherd/api/wire/nodefeature"
)

const syncInterval, memory = 3 * time.Second, 16 << 30

// Config is what an agent needs. All fields but CA are required.
type Config struct {
	NodeName          string
	NodeIP            netip.Addr
	DataDir, RunDir   string
	KubeletDir        string
	Servers           []string
	TLS               func() (*tls.Config, error)
	HeartbeatInterval time.Duration
	Host              *Host
	DRBD              *DRBD
	CA                apiclient.CAFollower
	// Ping returns the round-trip time to another machine, or false if the probe is lost.
	Ping   func(netip.Addr) (time.Duration, bool)
	Logger hclog.Logger
}

// agent follows agent.Agent and its components.
type agent struct {
	Config
	nodeStatus, nodesChanged chan struct{}

	problems  *problem.Set
	pool      *upstream.Pool
	transport *upstream.Transport
	client    *apiclient.Client
	heartbeat *heartbeat.Sender
	events    *events.Recorder
	revisions *podsource.Revisions
	nodes     *nodewatch.Watcher
	machine   *machine.Machine
	csi       *csi.Manager
	replicas  *replicas.Manager
	routes    *routesync.Syncer
	volumes   *volume.Manager
	local     *localvolume.Manager
	selfTest  *selftest.Checker
	podSync   *podsync.Manager

	pressure       nodestatus.Pressure
	volumesChanged chan struct{}
	// on is nil in scripts/sim.
	on *Machine
	// held is the data directory of a Machine, or nil.
	held *datadir.Dir
}

// Run runs an agent until ctx ends. The Host keeps its pods for the next one.
func Run(ctx context.Context, cfg Config) error {
	return newAgent(cfg).run(ctx)
}

func newAgent(cfg Config) *agent {
	return &agent{
		Config: cfg, problems: problem.NewSet(),
		nodeStatus: make(chan struct{}, 1), nodesChanged: make(chan struct{}, 1), volumesChanged: make(chan struct{}, 1),
	}
}

func (a *agent) run(ctx context.Context) error {
	if err := a.connect(); err != nil {
		return err
	}
	clones := nodestatus.NewCloneDetector(nodestatus.CloneConfig{
		NodeName: a.NodeName, DataDir: a.DataDir, RunDir: a.RunDir, Client: a.client.Nodes(), Machine: a.machine, Logger: a.Logger,
	})
	if err := clones.Claim(ctx); err != nil {
		return err
	}
	ctx, stop := context.WithCancelCause(ctx)
	g := loop.NewGroup(ctx, a.Logger)
	defer g.Wait()
	defer stop(nil)
	pods := podsource.NewStore(a.revisions)
	if err := a.startPods(g, pods); err != nil {
		return err
	}
	a.startNetwork(g, pods)
	if a.on != nil {
		a.startMachineParts(g, pods)
	} else if err := a.startIngress(g); err != nil {
		return err
	}
	a.startNode(g, clones, stop)
	<-ctx.Done()
	return context.Cause(ctx)
}

func (a *agent) connect() (err error) {
	up := upstream.DefaultConfig()
	up.Seeds, up.TLS, up.Logger, up.Path = a.Servers, a.TLS, a.Logger.Named("upstream"), filepath.Join(a.DataDir, "agent", "upstream.json")
	up.OnServerIP = func() { loop.Kick(a.nodesChanged) }
	if a.on != nil {
		up.Dial = a.on.cfg.DialServer
	}
	if a.pool, err = upstream.New(up); err != nil {
		return err
	}
	a.transport = a.pool.NewTransport()
	if a.client, err = apiclient.New(a.transport); err != nil {
		return err
	}
	a.client.FollowCA(a.CA)
	if a.revisions, err = podsource.OpenRevisions(filepath.Join(a.DataDir, "agent", "revision")); err != nil {
		return err
	}
	a.events = events.New(events.Config{NodeName: a.NodeName, Client: a.client, Logger: a.Logger})
	a.nodes = nodewatch.New(nodewatch.Config{NodeName: a.NodeName, BootID: a.Host.bootID, Client: a.client,
		Changed: a.nodesChanged, NodeStatus: a.nodeStatus, ConfirmRestore: a.revisions.Confirm, Logger: a.Logger})
	a.heartbeat = heartbeat.New(heartbeat.Config{Transport: a.client.Observe(a.pool.NewQuietTransport()), Interval: a.HeartbeatInterval,
		BootID: a.Host.bootID, OnAck: a.Host.renew, Lease: a.Host.lease, Logger: a.Logger})
	a.machine = machine.New(machine.Config{Logger: a.Logger, Host: machine.Host{
		Hostname: a.NodeName, InitialIP: a.NodeIP, Memory: memory,
		Info: corev1.NodeSystemInfo{BootID: a.Host.bootID, OperatingSystem: "linux", Architecture: "amd64", ContainerRuntimeVersion: "shepherd://simulated"},
		Capacity: corev1.ResourceList{
			corev1.ResourceCPU: resource.MustParse("8"), corev1.ResourcePods: resource.MustParse("110"),
			corev1.ResourceMemory: *resource.NewQuantity(memory, resource.BinarySI),
		},
	}})
	return nil
}

func (a *agent) startPods(g *loop.Group, store *podsource.Store) error {
	c, registry := a.client, podsync.NewRegistry()
	watcher, err := podsource.New(podsource.Config{
		NodeName: a.NodeName, CheckpointPath: filepath.Join(a.DataDir, "agent", "checkpoint.json"), Client: c, Store: store,
		Problems: a.problems, Confirmation: a.nodes.RollbackConfirmation, RunReflector: a.nodes.RunReflector, Logger: a.Logger,
	})
	if err != nil {
		return err
	}
	if a.csi, err = a.openCSI(registry); err != nil {
		return err
	}
	if a.replicas, err = a.openReplicas(registry); err != nil {
		return err
	}
	a.volumes, err = volume.New(volume.Config{
		Held:    a.held,
		DataDir: filepath.Join(a.DataDir, "volumes"), RunDir: filepath.Join(a.RunDir, "volumes"), LocalDir: filepath.Join(a.DataDir, "local-volumes"),
		KubeletDir: a.KubeletDir, CSI: a.csi, Replicas: a.replicas, Objects: c.Objects(), Claims: c.Objects(),
		States: c.Objects(), NodeName: a.NodeName, Tokens: apiclient.NewTokenCache(c), Logger: a.Logger.Named("volume"),
	})
	if err != nil {
		return err
	}
	status := podstatus.New(podstatus.Config{Client: c, Latest: registry.Find, OnUpdate: registry.Updated, Starts: podstatus.NewStartHistogram(), Logger: a.Logger})
	a.selfTest = selftest.New(selftest.Config{Problems: a.problems, OnRecovery: registry.WakeAll, Logger: a.Logger})
	a.local = localvolume.New(localvolume.Config{
		NodeName: a.NodeName, Client: c, Volumes: a.volumes.Local(), RunReflector: a.nodes.RunReflector,
		Changed: []chan<- struct{}{a.volumesChanged}, Logger: a.Logger,
	})
	a.podSync = podsync.New(podsync.Config{
		NodeName: a.NodeName, ClusterDomain: "cluster.local", RunDir: a.RunDir, KubeletDir: a.KubeletDir, SyncInterval: syncInterval,
		Registry: registry, Source: store, Revisions: a.revisions, Client: c, Reporter: status, Events: a.events, Machine: a.machine,
		Runtime: a.Host, Network: &a.Host.network, Images: images{}, Policies: noServices{}, Services: noServices{}, DNS: noServices{},
		Puller:   imagepull.New(imagepull.Config{Store: images{}, Objects: c.Objects(), Parallel: 1, Logger: a.Logger}),
		SelfTest: a.selfTest,
		Volumes:  a.volumes, CSI: a.csi, Node: a.nodes.Own, Heartbeat: a.heartbeat.SendNow, Metrics: podsync.NewMetrics(), Logger: a.Logger,
	})
	g.Go("pod source", watcher.Run)
	g.Go("status", status.Run)
	g.Go("CSI", a.csi.Run)
	g.Go("replicated volumes", a.replicas.Run)
	g.Go("local volumes", a.local.Run)
	g.Go("pods", a.podSync.Run)
	return nil
}

func (a *agent) openCSI(pods *podsync.Registry) (*csi.Manager, error) {
	c := a.client
	return csi.New(csi.Config{
		NodeName: a.NodeName, KubeletDir: a.KubeletDir, RecordDir: filepath.Join(a.DataDir, "csi"), Logger: a.Logger.Named("csi"),
		API: csi.API{
			Nodes: c.Nodes(), Volumes: c.Volumes(), CSINodes: c.CSINodes(), Drivers: c.CSIDrivers(), Attachments: c.VolumeAttachments(),
			Secret: c.Objects().Secret, Token: apiclient.NewTokenCache(c).ForDriver,
			Claims: func(namespace string) csi.Writer[*corev1.PersistentVolumeClaim] { return c.Claims(namespace) },
		},
		Hooks: csi.Hooks{Node: a.nodes.Own, Pod: pods.Find, Wake: pods.VolumeChanged, Event: a.events.Object},
		Chown: func(ctx context.Context, pod *corev1.Pod, path string) error {
			return volume.ApplyFSGroup(ctx, pod, path, corev1.FSGroupChangeAlways)
		},
	})
}

func (a *agent) startIngress(g *loop.Group) error {
	listener, err := net.Listen("tcp", netip.AddrPortFrom(a.NodeIP, 80).String())
	if err != nil {
		return err
	}
	p := &proxy{nodeStatus: a.nodeStatus}
	p.table.Store(&routetable.Table{})
	a.startRoutes(g, p)
	g.Go("ingress proxy", func(ctx context.Context) {
		context.AfterFunc(ctx, func() { listener.Close() })
		a.Logger.Info("the ingress proxy has stopped", "reason", http.Serve(listener, p))
	})
	return nil
}

func (a *agent) startRoutes(g *loop.Group, p routesync.Proxy) {
	a.routes = routesync.New(routesync.Config{
		Client: a.client, Proxy: p, Node: a.nodes.Own, NodeChanged: a.nodes.IngressMarkChanged(),
		RunReflector: a.nodes.RunReflector, NodeStatus: a.nodeStatus, Now: a.client.Clock().Now, Logger: a.Logger,
	})
	g.Go("ingress routes", a.routes.Run)
}

func (a *agent) startNode(g *loop.Group, clones *nodestatus.CloneDetector, stop context.CancelCauseFunc) {
	features := machine.Features{nodefeature.CSI: nil}
	g.Go("heartbeat", a.heartbeat.Run)
	g.Go("node", nodestatus.New(nodestatus.Config{
		NodeName: a.NodeName, Interval: 30 * time.Minute, Changed: a.nodeStatus, Client: a.client.Nodes(), Events: a.events, Machine: a.machine,
		Pressure: &a.pressure, Problems: a.problems, CSI: a.csi, Features: features, Ingress: a.routes.Condition,
		NoReplicas: a.replicas.Unsupported, Clones: clones, Stop: stop, Logger: a.Logger,
		NotReady: func() error { return nil }, Tunnel: func() string { return "" }, Images: func() (map[string]int64, error) { return nil, nil },
	}).Run)
	servers := &apiclient.ServerWatch{Pool: a.pool, Transport: a.transport, CA: a.CA, Nodes: a.nodes.Count, Logger: a.Logger}
	g.Go("server list", servers.Run)
	g.Go("node watch", a.nodes.Run)
	g.Go("events", a.events.Run)
}

func (a *agent) startNetwork(g *loop.Group, pods *podsource.Store) {
	observer := netsync.NewDetachedObserver(netsync.Config{NodeName: a.NodeName, Servers: a.pool, Heartbeat: a.heartbeat})
	g.Every("routes", 30*time.Second, a.nodesChanged, func(context.Context) {
		if nodes, synced := a.nodes.List(); synced {
			observer.SetNodes(nodes, othersThan(a.NodeName, nodes))
		}
		if own := a.nodes.Own(); own != nil && a.Host.network.configure(own.Spec.PodCIDR) {
			pods.Kick()
		}
	})
	g.Go("peer liveness", func(ctx context.Context) { probe(ctx, observer.Watch(), a.Ping) })
}
