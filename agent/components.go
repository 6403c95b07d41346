package agent

import (
	"context"
	"os"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/host/disks"
	"github.com/shepherd-project/shepherd/agent/host/hostmemory"
	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/agent/image/imagecopy"
	"github.com/shepherd-project/shepherd/agent/image/imagepull"
	"github.com/shepherd-project/shepherd/agent/ingress/proxysync"
	"github.com/shepherd-project/shepherd/agent/ingress/routesync"
	"github.com/shepherd-project/shepherd/agent/internal/deletedpods"
	"github.com/shepherd-project/shepherd/agent/internal/diskowner"
	"github.com/shepherd-project/shepherd/agent/internal/diskusage"
	"github.com/shepherd-project/shepherd/agent/internal/eviction"
	"github.com/shepherd-project/shepherd/agent/internal/housekeeping"
	"github.com/shepherd-project/shepherd/agent/internal/machine"
	"github.com/shepherd-project/shepherd/agent/internal/metrics"
	"github.com/shepherd-project/shepherd/agent/internal/nodeapi"
	"github.com/shepherd-project/shepherd/agent/internal/nodestatus"
	"github.com/shepherd-project/shepherd/agent/internal/objectwatch"
	"github.com/shepherd-project/shepherd/agent/internal/podresources"
	"github.com/shepherd-project/shepherd/agent/internal/podsource"
	"github.com/shepherd-project/shepherd/agent/internal/podstatus"
	"github.com/shepherd-project/shepherd/agent/internal/podsync"
	"github.com/shepherd-project/shepherd/agent/internal/selftest"
	"github.com/shepherd-project/shepherd/agent/network/dnssync"
	"github.com/shepherd-project/shepherd/agent/network/lbsync"
	"github.com/shepherd-project/shepherd/agent/network/netsync"
	"github.com/shepherd-project/shepherd/agent/network/peerconn"
	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/agent/upstream"
	"github.com/shepherd-project/shepherd/agent/volume/localvolume"
	"github.com/shepherd-project/shepherd/agent/volume/volumemover"
	"github.com/shepherd-project/shepherd/agent/volume/volumetask"
	"github.com/shepherd-project/shepherd/api/wire"
)

// components are the parts that exist only while this machine acts as the node. They are listed in
// dependency order.
type components struct {
	*Agent
	machine      *machine.Machine
	features     machine.Features
	pressure     *nodestatus.Pressure
	podStarts    prometheus.Histogram
	probes       *prometheus.CounterVec
	podWatcher   *podsource.Watcher
	netSync      *netsync.Syncer
	proxySync    *proxysync.Syncer
	routeSync    *routesync.Syncer
	dnsSync      *dnssync.Syncer
	lbSync       *lbsync.Syncer
	puller       *imagepull.Puller
	bulk         *upstream.Transport // for image copies
	podStatus    *podstatus.Reporter
	localVolumes *localvolume.Manager
	volumeTasks  *volumetask.Runner
	volumeMover  *volumemover.Mover
	selfTest     *selftest.Checker
	recovery     *podsync.Recovery
	deletedPods  *deletedpods.Store
	podSync      *podsync.Manager
	objectWatch  *objectwatch.Watcher
	eviction     *eviction.Manager
	diskOwner    *diskowner.Owner
	reporter     *nodestatus.Reporter
	housekeeping *housekeeping.Tasks
	podResources *podresources.Server
	diskUsage    *diskusage.Sampler
	metrics      *metrics.Server
	api          *nodeapi.Server
}

// newComponents wires the components, and starts none. stop ends them all with a cause.
func newComponents(a *Agent, m *machine.Machine, clones *nodestatus.CloneDetector, stop context.CancelCauseFunc) (*components, error) {
	c := &components{Agent: a, machine: m, pressure: &nodestatus.Pressure{}, podStarts: podstatus.NewStartHistogram(),
		probes: podsync.NewProbeCounter()}
	var err error
	c.podWatcher, err = podsource.New(podsource.Config{
		NodeName: a.cfg.NodeName, CheckpointPath: a.statePath("checkpoint.json"), Client: a.client, Store: c.podStore,
		Problems: a.problems, Confirmation: a.nodes.RollbackConfirmation, RunReflector: a.nodes.RunReflector, Logger: a.logger,
	})
	if err != nil {
		return nil, err
	}
	c.features = machine.ProbeFeatures(a.runtime, a.cfg.KubeletDir, a.logger)
	if err := c.wireNetwork(); err != nil {
		return nil, err
	}
	c.wirePods()
	c.wireNode(clones, stop)
	return c, nil
}

func (c *components) wireNetwork() error {
	upstreams, zones, err := c.cfg.DNS.upstreams()
	if err != nil {
		return err
	}
	c.netSync = netsync.New(netsync.Config{
		NodeName: c.cfg.NodeName, ExternalIPs: c.cfg.ExternalIPs, HealthPort: c.cfg.HealthPort, SyncInterval: c.cfg.SyncInterval,
		Client: c.client, Transport: c.transport, Network: c.network, VIPs: c.vips, Problems: c.problems, Nodes: c.nodes, Pods: c.podStore.Snapshot,
		Routes: c.routes, NodeStatus: c.nodeStatus, OnPodCIDR: c.podStore.Kick, Heartbeat: c.heartbeat, Servers: c.pool, Logger: c.logger,
	})
	c.lbSync = lbsync.New(lbsync.Config{
		NodeName: c.cfg.NodeName, Program: c.cfg.FloatingIPProgram, ProgramTimeout: c.cfg.FloatingIPTimeout, StatePath: c.statePath("load-balancer-ports.json"),
		Services: c.netSync.Services(), Nodes: c.nodes, Network: c.network, Transport: c.transport, Problems: c.problems, NodeStatus: c.nodeStatus, Logger: c.logger,
	})
	c.proxySync = c.newProxySync(func() { loop.Kick(c.nodeStatus) })
	c.vips.SetProxy(c.proxySync)
	c.routeSync = routesync.New(routesync.Config{
		Client: c.client, Proxy: c.proxySync, Node: c.nodes.Own, NodeChanged: c.nodes.IngressMarkChanged(), RunReflector: c.nodes.RunReflector,
		NodeStatus: c.nodeStatus, Now: c.client.Clock().Now, Logger: c.logger,
	})
	c.network.UseDNSFilter(c.dns)
	c.dnsSync = dnssync.New(dnssync.Config{
		Domain: c.cfg.DNS.Domain, Upstreams: upstreams, Zones: zones, Interval: c.cfg.SyncInterval, Source: c.netSync.Services(),
		PodCIDRs: c.nodes.PodCIDRs, Keeper: c.dns, Problems: c.problems, OnChange: c.pods.WakeAll, Logger: c.logger,
	})
	return nil
}

func (c *components) wirePods() {
	cfg := &c.cfg
	c.bulk = c.pool.NewBulkTransport()
	c.puller = imagepull.New(imagepull.Config{
		Store: c.images, Objects: c.client.Objects(), Parallel: cfg.MaxParallelPulls, LayersInUse: c.layersInUse, Logger: c.logger,
		Copier: imagecopy.New(imagecopy.Config{Store: c.images, Transport: c.bulk, Logger: c.logger}),
	})
	c.podStatus = podstatus.New(podstatus.Config{Client: c.client, Latest: c.pods.Find, OnUpdate: c.pods.Updated, Starts: c.podStarts, Logger: c.logger})
	wakeMover, wakeTasks, wakeOwner := make(chan struct{}, 1), make(chan struct{}, 1), make(chan struct{}, 1)
	c.localVolumes = localvolume.New(localvolume.Config{
		NodeName: cfg.NodeName, Client: c.client, Volumes: c.volumes.Local(), RunReflector: c.nodes.RunReflector, Logger: c.logger,
		Changed: []chan<- struct{}{wakeMover, wakeTasks, wakeOwner},
	})
	c.volumeTasks = volumetask.New(volumetask.Config{
		LocalDir: cfg.localVolumeDir(), Transport: c.transport, Relay: c.pool.NewRelayTransport(), Known: c.localVolumes,
		Volumes: c.volumes.Local(), Replicas: c.replicas, Runtime: c.runtime, Pods: c.pods, Freezer: cfg.freezer(c.scope),
		Disks: &c.disks, KnownChanged: wakeTasks, Logger: c.logger,
	})
	c.volumeMover = volumemover.New(volumemover.Config{
		NodeName: cfg.NodeName, LocalDir: cfg.localVolumeDir(), Known: c.localVolumes, Changed: wakeMover,
		Volumes: c.volumes.Local(), Report: c.client.Objects().ReportMove, Barrier: c.volumeTasks.Barrier,
		Addresses: c.nodes.IPsOf, Port: peerconn.Port, SetPeers: c.network.SetMovePeers, Logger: c.logger,
		Puller: c.puller, Disks: &c.disks,
	})
	c.selfTest = selftest.New(selftest.Config{
		DataDir: cfg.DataDir, RunDir: cfg.RunDir, ImageDir: cfg.imageStore().Dir, Runtime: c.runtime, Network: c.network, Problems: c.problems,
		DataFile: cfg.formatFile(), Pods: c.podStore.Snapshot,
		Reclaiming: c.pressure.Reclaiming, ShuttingDown: c.shuttingDown, OnRecovery: c.pods.WakeAll, Logger: c.logger,
	})
	c.recovery = podsync.NewRecovery(podsync.RecoveryConfig{Runtime: c.runtime, NodeStatus: c.nodeStatus, Logger: c.logger})
	c.deletedPods = deletedpods.Open(deletedpods.Config{Dir: cfg.deletedPodsDir(), Logs: c.runtime, Now: c.client.Clock().Now, Logger: c.logger})
	c.podSync = podsync.New(podsync.Config{
		NodeName: cfg.NodeName, ClusterDomain: cfg.DNS.Domain, RunDir: cfg.RunDir, KubeletDir: cfg.KubeletDir, SyncInterval: cfg.SyncInterval,
		Rehearsal: cfg.Rehearsal, ReclaimDisk: func(ctx context.Context) { c.diskOwner.ReclaimForPod(ctx) },
		Registry: c.pods, Source: c.podStore, Revisions: c.revisions, Client: c.client, Reporter: c.podStatus, Events: c.events,
		Machine: c.machine, Features: c.features, DefaultAppArmor: c.defaultAppArmor, Runtime: c.runtime, Images: c.images, Puller: c.puller,
		Network: c.network, Policies: c.netSync.Policies(), Services: c.netSync.Services(), DNS: c.dnsSync,
		Volumes: c.volumes, CSI: c.csi, Devices: c.devices, Node: c.nodes.Own, SelfTest: c.selfTest, Deleted: c.deletedPods,
		IsReadyEndpoint: c.netSync.Services().IsReadyEndpoint, Heartbeat: c.heartbeat.SendNow, Probes: c.probes, Metrics: c.podMetrics, Logger: c.logger,
	})
	c.objectWatch = objectwatch.New(objectwatch.Config{
		Pods: c.pods.Running, Interval: cfg.SyncInterval, Source: c.client.ObjectSource, RunReflector: c.nodes.RunReflector,
		Nodes: c.nodes.List, OnChange: c.pods.ObjectChanged, Logger: c.logger,
	})
	c.eviction = eviction.New(eviction.Config{
		DataDir: cfg.DataDir, LocalVolumeDir: cfg.localVolumeDir(), HoldsFile: cfg.heldClaimsFile(),
		HostMemory: func() (hostmemory.Space, error) { return hostmemory.Read(os.DirFS("/"), c.runtime.MemoryCgroups()) },
		Pods:       c.podSync, Runtime: c.runtime, Volumes: c.volumes, LocalVolumes: c.localVolumes, BoundPods: c.podStore.Snapshot,
		MeasureClaim: func(ctx context.Context, dir string) (tree.Usage, error) { return c.diskUsage.MeasureClaim(ctx, dir) },
		Pressure:     c.pressure, SelfTest: c.selfTest, NodeStatus: c.nodeStatus, Logger: c.logger,
	})
	c.wireDiskOwner(wakeOwner)
}

func (c *components) wireNode(clones *nodestatus.CloneDetector, stop context.CancelCauseFunc) {
	cfg, services := &c.cfg, c.netSync.Services()
	c.reporter = nodestatus.New(nodestatus.Config{
		NodeName: cfg.NodeName, Labels: cfg.Labels, Taints: cfg.taints(), ProviderID: cfg.ProviderID,
		KubeletPort: cfg.KubeletPort, Interval: cfg.NodeStatusInterval, Changed: c.nodeStatus,
		Client: c.client.Nodes(), Events: c.events, Machine: c.machine, Features: c.features, Pressure: c.pressure, Problems: c.problems, CSI: c.csi, Devices: c.devices,
		NoReplicas: c.replicas.Unsupported, NotReady: c.recovery.Err, DNSChecked: c.dnsSync.Checked(), Images: c.images.Sizes, ImageDigests: c.images.Digests, Tunnel: c.network.TunnelOffer,
		Conditions: c.networkConditions, ExternalIPs: cfg.nodeExternalIPs(),
		Ingress: c.routeSync.Condition, Clones: clones, Stop: stop, Logger: c.logger,
	})
	c.housekeeping = housekeeping.New(housekeeping.Config{
		Scope: c.scope, ShuttingDown: c.shuttingDown, Images: cfg.imageStore(), Runtime: c.runtime, Volumes: c.volumes, Problems: c.problems, Logger: c.logger,
	})
	c.podResources = podresources.New(podresources.Config{KubeletDir: cfg.KubeletDir, Devices: c.devices, Pods: c.podStore.Snapshot})
	c.diskUsage = diskusage.New(diskusage.Config{
		DataDir: cfg.DataDir, ImageDir: cfg.imageStore().Dir, LocalDir: cfg.localVolumeDir(),
		OnOtherDisk: c.diskOwner.OnOtherDisk, Kept: c.diskOwner.Kept, Replicated: c.replicas.All,
		ReplicaDir: cfg.replicaDir(), LogDirs: []string{runtime.LogsDir(cfg.DataDir), cfg.deletedPodsDir()},
		Mounted: c.podSync.ClaimSpace, LocalVolumes: c.localVolumes.All, LocalPath: c.volumes.Local().Path, Logger: c.logger,
	})
	c.metrics = metrics.New(metrics.Config{
		DiskUsage: c.diskUsage.Current, Capacity: c.machine.Capacity,
		NodeName: cfg.NodeName, TLS: cfg.TLS, RenewalFailures: cfg.RenewalFailures, Runtime: c.runtime, Network: c.network, Problems: c.problems,
		FindPod: c.pods.Find, ClaimSpace: c.podSync.ClaimSpace, ServiceOwners: services.Owners, IngressLog: c.proxySync.ServeLog,
		DNSCounters: c.dns.Counters, Collectors: c.collectors(), Probes: c.probes, Timestamp: c.client.Clock().Timestamp, Logger: c.logger,
	})
	importer := imagepull.NewImporter(imagepull.ImporterConfig{Store: c.images, Puller: c.puller, OnImport: func() {
		loop.Kick(c.nodeStatus)
		c.pods.WakeAll()
	}})
	c.api = nodeapi.New(nodeapi.Config{
		NodeName: cfg.NodeName, Version: cfg.Version, ClusterDomain: cfg.DNS.Domain, KubeletPort: cfg.KubeletPort, TLS: cfg.TLS, Process: cfg.Process, Freezer: cfg.freezer(c.scope),
		Pool: c.pool, Runtime: c.runtime, Network: c.network, Problems: c.problems, Metrics: c.metrics, Importer: importer, ImageSender: imagecopy.NewSender(c.images, c.logger),
		NodeIPs: c.machine.IPs, FindPod: c.pods.Find, Deleted: c.deletedPods, DNSServers: c.dnsSync.Servers, OnReachable: services.SetServerReachable, Logger: c.logger,
		Proxy: c.proxySync, Directories: c.volumes.ServeDirectories, Copies: c.volumes.ServeCopies,
	})
}

// collectors returns the components' metrics for /metrics.
func (c *components) collectors() []prometheus.Collector {
	return slices.Concat(c.podMetrics.Collectors(), c.volumes.Metrics(), c.netSync.Metrics(), c.podResources.Metrics(),
		[]prometheus.Collector{c.requests, c.podStarts, c.eviction.Metrics(), c.csi.Metrics(), c.devices, c.proxySync})
}

// run runs every component until ctx ends. proxy may be nil.
func (c *components) run(ctx context.Context, proxy *upstream.Passthrough) {
	defer c.bulk.CloseIdleConnections()
	defer c.puller.Wait()
	g := loop.NewGroup(ctx, c.logger)
	defer g.Wait()
	g.Go("heartbeat", c.heartbeat.Run)
	g.Go("node", c.reporter.Run)
	g.Go("CSI", c.csi.Run)
	g.Go("devices", c.devices.Run)
	if c.cfg.KubeletDir != "" {
		g.Retry("pod-resources API", 10*time.Second, c.podResources.Run)
	}
	if !c.cfg.NodeIP.IsValid() {
		g.Go("address", c.machine.Run)
	}
	g.Go("housekeeping", c.housekeeping.Run)
	g.Go("reservation", func(ctx context.Context) {
		c.reserve.Run(ctx, func() int64 { return eviction.GrantedMemory(c.podStore.Snapshot()) })
	})
	g.Go("node watch", c.nodes.Run)
	g.Go("network", c.netSync.Run)
	g.Go("load balancers", c.lbSync.Run)
	g.Go("local volumes", c.localVolumes.Run)
	g.Go("replicated volumes", c.replicas.Run) // before the recovery, which may wait for held writes
	g.Go("names", c.dnsSync.Run)
	g.Go("ingress routes", c.routeSync.Run)
	g.Go("ingress proxy", c.proxySync.Run)
	g.Go("pod source", c.podWatcher.Run)
	if c.logLinks != nil {
		g.Go("pod logs", c.logLinks.Run)
	}
	g.Go("deleted pods", c.deletedPods.Run)
	g.Go("disk usage", c.diskUsage.Run)
	g.Go("usage", c.metrics.Run)
	g.Go("status", c.podStatus.Run)
	g.Go("events", c.events.Run)
	g.Go("image pull", c.puller.Run)
	g.Go("node API", c.api.Run)
	if proxy != nil {
		g.Retry("local API proxy", 5*time.Second, proxy.Run)
	}

	// Nothing touches a pod before those of the previous agent are adopted.
	if !c.recovery.Run(ctx) {
		return
	}
	c.podManager.Store(c.podSync)
	if c.shuttingDown() {
		return
	}
	c.heartbeat.Kick() // the leases of adopted pods have run on meanwhile
	g.Go("volume tasks", c.volumeTasks.Run)
	g.Go("volume moves", c.volumeMover.Run)
	g.Go("eviction", c.eviction.Run)
	g.Go("disk owner", c.diskOwner.Run)
	g.Retry("requests for disk space", time.Minute, func(ctx context.Context) error { return disks.Serve(ctx, c.cfg.imageStore().Dir, c.diskOwner) })
	g.Go("self-test", c.selfTest.Run)
	g.Go("object watches", c.objectWatch.Run)
	g.Go("pods", c.podSync.Run)
}

// networkConditions returns the Node's reports about load balancers, its addresses, and the paths to other nodes.
func (c *components) networkConditions() map[corev1.NodeConditionType]*corev1.NodeCondition {
	conditions := c.lbSync.Conditions()
	conditions[wire.ConditionPodPaths] = c.netSync.PathCondition()
	conditions[netsync.ConditionAddresses] = c.netSync.AddressCondition()
	return conditions
}
