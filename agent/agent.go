// Package agent runs on every worker machine. It registers the machine as a Node, sends heartbeats,
// runs the pods bound to it, and reports their status.
//
// This package only configures and wires the components in its internal packages. Each has its own
// goroutines, so nothing slow (an image pull, a grace period, a slow server) delays a heartbeat.
// The agent only dials out. Servers reach it over the connections that it holds to each of them.
//
// It never acts on a stale view. It lists pods linearizably after every reconnect, and rejects a
// list older than one it has acted on, also across restarts. Before it kills a pod that a list
// lacks, it asks the server for that pod by name and UID.
package agent

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/host/bootid"
	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/host/problem"
	"github.com/shepherd-project/shepherd/agent/host/reserve"
	"github.com/shepherd-project/shepherd/agent/image"
	"github.com/shepherd-project/shepherd/agent/internal/devices"
	"github.com/shepherd-project/shepherd/agent/internal/heartbeat"
	"github.com/shepherd-project/shepherd/agent/internal/loglinks"
	"github.com/shepherd-project/shepherd/agent/internal/machine"
	"github.com/shepherd-project/shepherd/agent/internal/nodestatus"
	"github.com/shepherd-project/shepherd/agent/internal/podsource"
	"github.com/shepherd-project/shepherd/agent/internal/podsync"
	"github.com/shepherd-project/shepherd/agent/network"
	"github.com/shepherd-project/shepherd/agent/network/dns"
	"github.com/shepherd-project/shepherd/agent/network/netsync"
	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/agent/runtime/systemd"
	"github.com/shepherd-project/shepherd/agent/upstream"
	"github.com/shepherd-project/shepherd/agent/upstream/apiclient"
	"github.com/shepherd-project/shepherd/agent/upstream/events"
	"github.com/shepherd-project/shepherd/agent/upstream/nodewatch"
	"github.com/shepherd-project/shepherd/agent/volume"
	"github.com/shepherd-project/shepherd/agent/volume/csi"
	"github.com/shepherd-project/shepherd/agent/volume/replicas"
	"github.com/shepherd-project/shepherd/api/base/datadir"
	"github.com/shepherd-project/shepherd/api/base/kubemetrics"
)

// Agent is one machine's agent. Make it with New, then call Run once.
type Agent struct {
	cfg      Config
	dir      *datadir.Dir // held until Run returns
	logger   hclog.Logger
	problems *problem.Set
	// nodeStatus triggers a sync of the Node's status, and routes one of the routes.
	nodeStatus, routes chan struct{}

	pool               *upstream.Pool
	transport          *upstream.Transport // for everything but heartbeats
	heartbeatTransport *upstream.Transport
	client             *apiclient.Client
	heartbeat          *heartbeat.Sender
	events             *events.Recorder
	revisions          *podsource.Revisions
	nodes              *nodewatch.Watcher
	pods               *podsync.Registry
	podMetrics         *podsync.Metrics
	requests           *kubemetrics.Client
	podStore           *podsource.Store

	scope   *systemd.Scope // nil: pods run below CgroupRoot
	reserve *reserve.Keeper
	images  *image.Store
	network *network.Manager
	vips    *netsync.VIPs
	dns     *dns.Keeper
	runtime *runtime.Runtime
	csi     *csi.Manager
	devices *devices.Manager
	volumes *volume.Manager

	replicas *replicas.Manager
	logLinks *loglinks.Linker // nil without PodLogDir

	disks ownerSlot // filled by newComponents

	defaultAppArmor bool

	podManager       atomic.Pointer[podsync.Manager] // nil until pods are recovered
	shutdownDeadline atomic.Pointer[time.Time]       // not nil while the host shuts down
}

// New checks the configuration and opens what the agent keeps on disk. It
// starts nothing. It sets the process's umask to 022.
func New(cfg Config) (_ *Agent, err error) {
	if err := cfg.Validate(); err != nil {
		return nil, fmt.Errorf("agent configuration: %w", err)
	}
	if err := cfg.checkFormat(); err != nil {
		return nil, err
	}
	cfg.DNS.Domain = cfg.DNS.domain()
	if cfg.Logger == nil {
		cfg.Logger = hclog.NewNullLogger()
	}
	resetUmask()
	dir, err := datadir.Hold(cfg.DataDir)
	if err != nil {
		return nil, fmt.Errorf("open the data directory: %w", err)
	}
	defer func() {
		if err != nil {
			err = errors.Join(datadir.DisplayError(err), dir.Close())
		}
	}()
	cfg.Logger = datadir.DisplayLogger(cfg.Logger)
	a := &Agent{cfg: cfg, dir: dir, logger: cfg.Logger.Named("agent"), problems: problem.NewSet(),
		nodeStatus: make(chan struct{}, 1), routes: make(chan struct{}, 1), pods: podsync.NewRegistry(),
		podMetrics: podsync.NewMetrics(), requests: kubemetrics.NewClient()}
	up := upstream.DefaultConfig()
	up.Seeds, up.TLS, up.Logger = cfg.Servers, cfg.TLS, a.logger.Named("upstream")
	up.Path = a.statePath("upstream.json")
	up.HeaderTimeout, up.Unauthorized, up.Metrics = cfg.HeartbeatTimeout, cfg.Unauthorized, a.requests
	up.VIPMark = network.MarkDirect
	up.OnServerIP = func() { loop.Kick(a.routes) }
	if a.pool, err = upstream.New(up); err != nil {
		return nil, err
	}
	a.transport, a.heartbeatTransport = a.pool.NewTransport(), a.pool.NewQuietTransport()
	if a.client, err = apiclient.New(a.transport); err != nil {
		return nil, err
	}
	a.client.FollowCA(cfg.CA)
	if a.revisions, err = podsource.OpenRevisions(a.statePath("revision")); err != nil {
		return nil, err
	}
	boot, err := bootid.Read()
	if err != nil {
		return nil, err
	}
	a.events = events.New(events.Config{NodeName: cfg.NodeName, Client: a.client, Logger: a.logger})
	a.nodes = nodewatch.New(nodewatch.Config{NodeName: cfg.NodeName, BootID: boot, Client: a.client,
		Changed: a.routes, NodeStatus: a.nodeStatus, ConfirmRestore: a.revisions.Confirm, Server: a.pool.Current, Logger: a.logger})
	a.podStore = podsource.NewStore(a.revisions)
	if err := a.openDevices(); err != nil {
		return nil, err
	}
	if err := a.openLocal(); err != nil {
		return nil, err
	}
	a.heartbeat = heartbeat.New(heartbeat.Config{Transport: a.client.Observe(a.heartbeatTransport), Interval: cfg.HeartbeatInterval,
		BootID: boot, OnAck: a.runtime.Renew, Lease: a.runtime.Lease, Logger: a.logger})
	a.heartbeat.SetVIPOwner(a.vips.Inherited()) // their lease must not wait for the list of Services
	return a, nil
}

// openLocal opens the components that manage this machine.
func (a *Agent) openLocal() error {
	images := a.cfg.imageStore()
	images.Disks, images.Logger = &a.disks, a.logger.Named("image")
	var err error
	if a.images, err = image.New(images); err != nil {
		return err
	}
	a.network, err = network.New(a.cfg.network())
	if err != nil {
		return err
	}
	a.vips, err = netsync.NewVIPs(netsync.VIPConfig{
		NodeName: a.cfg.NodeName, Keeper: a.cfg.vips(), Events: a.events, Problems: a.problems, Nodes: a.nodes.List,
		Unacknowledged: func() time.Duration { return a.heartbeat.Unacknowledged() }, FollowServer: a.nodes.FollowServer, Logger: a.logger,
	})
	if err != nil {
		return err
	}
	dc, err := a.cfg.dns()
	if err != nil {
		return err
	}
	a.scope = a.cfg.scope()
	if err := a.cfg.freezer(a.scope).Thaw(context.Background()); err != nil {
		a.logger.Error("end the freeze of an earlier drill or backup", "error", err)
	}
	dc.Scope, dc.Network = a.scope, a.network
	if a.dns, err = dns.New(dc); err != nil {
		return err
	}
	rc, err := a.cfg.runtime()
	if err != nil {
		return err
	}
	if err := checkShim(rc.ShimPath); err != nil {
		return err
	}
	if a.reserve, err = a.newReserveKeeper(); err != nil {
		return err
	}
	rc.Scope, rc.Reserved, rc.CgroupObserver = a.scope, a.reserve.Current(context.Background()), a.podMetrics
	if a.cfg.PodLogDir != "" {
		a.logLinks = loglinks.New(a.cfg.logLinks(a.cfg.Logger))
		rc.LogLinker = a.logLinks
	}
	if a.defaultAppArmor, err = a.cfg.defaultAppArmor(); err != nil {
		return err
	}
	if a.runtime, err = runtime.New(rc); err != nil {
		return err
	}
	return a.openVolumes()
}

// newReserveKeeper may be called before the runtime is open.
func (a *Agent) newReserveKeeper() (*reserve.Keeper, error) {
	setting, err := reserve.Parse(a.cfg.SystemReserved)
	if err != nil {
		return nil, err
	}
	if setting.Converted {
		a.logger.Warn("--system-reserved exceeds this container, so it counts against the host's size: lower or remove it")
	}
	return reserve.New(reserve.Config{
		Setting: setting, Problems: a.problems, NodeStatus: a.nodeStatus, Logger: a.logger,
		Servers: func() []string {
			members, _ := a.pool.Servers()
			return members
		},
		Apply: func(ctx context.Context, r reserve.Reservation, granted int64) error {
			return a.runtime.Reserve(ctx, r, granted)
		},
	}), nil
}

// openDevices reads which pod has which device.
func (a *Agent) openDevices() (err error) {
	a.devices, err = devices.New(devices.Config{
		KubeletDir: a.cfg.KubeletDir, RecordDir: a.cfg.deviceRecordDir(), Pods: a.podStore.Snapshot, Logger: a.logger.Named("devices"),
		OnChange: func() {
			loop.Kick(a.nodeStatus)
			a.pods.WakeAll()
		},
		Warn: func(reason, message string) {
			if node := a.nodes.Own(); node != nil {
				a.events.NodeWarning(node, reason, message)
			}
		},
	})
	return err
}

// openVolumes opens the volume manager, and the CSI records behind it.
func (a *Agent) openVolumes() (err error) {
	c := a.client
	a.csi, err = csi.New(csi.Config{
		NodeName: a.cfg.NodeName, KubeletDir: a.cfg.KubeletDir, RecordDir: a.cfg.csiRecordDir(), Logger: a.logger.Named("csi"),
		API: csi.API{
			Nodes: c.Nodes(), Volumes: c.Volumes(), CSINodes: c.CSINodes(), Drivers: c.CSIDrivers(), Attachments: c.VolumeAttachments(),
			Secret: c.Objects().Secret, Token: apiclient.NewTokenCache(c).ForDriver,
			Claims: func(namespace string) csi.Writer[*corev1.PersistentVolumeClaim] { return c.Claims(namespace) },
		},
		Hooks:         csi.Hooks{Node: a.nodes.Own, Pod: a.pods.Find, Wake: a.pods.VolumeChanged, Event: a.events.Object},
		DevicePlugins: a.devices.Register,
		Chown: func(ctx context.Context, pod *corev1.Pod, path string) error {
			return volume.ApplyFSGroup(ctx, pod, path, corev1.FSGroupChangeAlways)
		},
	})
	if err != nil {
		return err
	}
	if damaged := a.csi.Damaged(); len(damaged) > 0 {
		a.problems.Report(problem.Problem{Type: "CSIRecordUnreadable", Cause: strings.Join(damaged, "; "), Remedy: csi.DamageRemedy})
	}
	if err := a.openReplicas(); err != nil {
		return err
	}
	vc := a.cfg.volumes(c)
	vc.CSI, vc.Replicas, vc.Held = a.csi, a.replicas, a.dir
	vc.NodeName = a.cfg.NodeName
	a.volumes, err = volume.New(vc)
	return err
}

// Servers returns the addresses at which a server may be, the most likely one first: the last server list,
// this machine, the cluster's VIP, and the configured ones.
func (a *Agent) Servers() []string { return a.pool.SearchOrder(a.localServers()) }

// localServers returns where a server of this machine would be.
func (a *Agent) localServers() []string {
	if a.cfg.LocalServers == nil {
		return nil
	}
	known, _ := a.pool.Servers()
	return a.cfg.LocalServers(known)
}

// watchServers follows the server list until the returned function is called.
func (a *Agent) watchServers(ctx context.Context) (stop func()) {
	ctx, cancel := context.WithCancel(ctx)
	g := loop.NewGroup(ctx, a.logger)
	watch := &apiclient.ServerWatch{
		Pool: a.pool, Transport: a.transport, Local: a.localServers, Epoch: a.revisions.Epoch, CA: a.cfg.CA, Nodes: a.nodes.Count,
		Logger: a.logger,
	}
	g.Go("server list", watch.Run)
	return func() {
		cancel()
		g.Wait()
	}
}

// Run runs the agent until stopCh is closed and returns when all its loops
// have returned. It hands its VIPs to other nodes first, unless the process is being restarted.
// Pods go on running, unless StopPods was called.
// An error means that it could not start, or that it has lost its data directory: see datadir.ErrDisplaced.
func (a *Agent) Run(stopCh <-chan struct{}) (err error) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	release := a.watchDataDir(ctx, cancel)
	defer func() { err = release(err) }()
	stopped := make(chan struct{})
	defer close(stopped)
	go func() {
		select {
		case <-stopCh:
			a.leaveVIPs(ctx)
			cancel()
		case <-stopped:
		}
	}()
	defer func() {
		err = errors.Join(err, a.finishShutdown(), a.runtime.Close(), a.dns.Close(), a.network.Close())
	}()
	defer a.transport.CloseIdleConnections()
	defer a.heartbeatTransport.CloseIdleConnections()
	defer a.watchServers(ctx)() // first, because all that follows needs a server

	m, err := a.awaitMachine(ctx)
	if err != nil || ctx.Err() != nil {
		return nil
	}
	clones := nodestatus.NewCloneDetector(nodestatus.CloneConfig{NodeName: a.cfg.NodeName, DataDir: a.dir.Path(), RunDir: a.cfg.RunDir,
		Client: a.client.Nodes(), Machine: m, Logger: a.logger})
	switch err := clones.Claim(ctx); {
	case errors.Is(err, nodestatus.ErrClone):
		clones.Idle(ctx, a.standDown)
		return nil
	case ctx.Err() != nil:
		return nil
	case err != nil:
		return err
	}
	var local *upstream.Passthrough
	if a.cfg.LocalAddr != "" {
		if local, err = a.pool.Listen(a.cfg.LocalAddr); err != nil {
			return err
		}
	}
	if err := a.cfg.writeFormat(); err != nil { // perhaps a full disk, which must not stop the agent
		a.logger.Error("downgrade protection is not in place: an older agent will not detect the newer state format", "error", err)
	}
	working, stop := context.WithCancelCause(ctx)
	defer stop(nil)
	c, err := newComponents(a, m, clones, stop)
	if err != nil {
		return err
	}
	c.run(working, local)
	if errors.Is(context.Cause(working), nodestatus.ErrClone) {
		clones.Idle(ctx, a.standDown)
		return nil
	}
	c.localVolumes.Renew()
	return nil
}

// awaitMachine reads the host, and fails only when ctx ends.
func (a *Agent) awaitMachine(ctx context.Context) (*machine.Machine, error) {
	servers := func() []string {
		known, _ := a.pool.Servers()
		return append(known, a.cfg.Servers...)
	}
	host, err := machine.Inspect(ctx, machine.InspectOptions{NodeIP: a.cfg.NodeIP, Servers: servers, Version: a.cfg.Version,
		MaxPods: a.cfg.MaxPods, DataDir: a.cfg.DataDir, HugePages: a.runtime.HugePages(), Logger: a.logger})
	if err != nil {
		return nil, err
	}
	return machine.New(machine.Config{Host: host, SecondaryIP: a.cfg.SecondaryNodeIP, Servers: servers, Reserved: a.runtime.Reserved, NodeStatus: a.nodeStatus, Logger: a.logger}), nil
}

// ClusterTime is the time against which the servers validate this node's certificate.
func (a *Agent) ClusterTime() time.Time { return a.client.Clock().Now() }

// ClusterTimeJumped receives when ClusterTime has changed by more than a minute at once.
func (a *Agent) ClusterTimeJumped() <-chan struct{} { return a.client.Clock().Jumped() }

// FencedPods names the pods that are killed if this agent stops renewing their leases.
func (a *Agent) FencedPods(ctx context.Context) []string {
	return podsync.FencedPods(a.runtime.Pods(ctx))
}
