// Package agent is what runs on every worker machine: it registers the
// machine as a Node, heartbeats to any live server, runs the pods bound to it
// and reports what they do.
//
// Each concern is a loop in a goroutine of its own, so nothing that can take
// long (an image, a container's grace period, a slow server) stands between
// two heartbeats. The agent dials out only; servers reach it over the streams
// that it holds to each of them.
//
// It never acts on a stale view: pods are listed by linearizable reads after
// every reconnect, views older than what was acted on are refused, also over
// restarts, and before a pod is killed because it is missing from a list, the
// server is asked for it by name and UID.
package agent

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"

	"github.com/shepherd-project/shepherd/agent/dns"
	"github.com/shepherd-project/shepherd/agent/image"
	"github.com/shepherd-project/shepherd/agent/internal/csi"
	"github.com/shepherd-project/shepherd/agent/internal/problem"
	"github.com/shepherd-project/shepherd/agent/internal/systemd"
	"github.com/shepherd-project/shepherd/agent/network"
	"github.com/shepherd-project/shepherd/agent/network/address"
	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/agent/upstream"
	"github.com/shepherd-project/shepherd/agent/volume"
)

// Agent is one machine's agent. Make it with New, then call Run once.
type Agent struct {
	cfg       Config
	logger    hclog.Logger
	pool      *upstream.Pool
	transport *upstream.Transport // for everything but heartbeats
	beats     *upstream.Transport
	client    *client
	images    *image.Store
	network   *network.Manager
	addresses *address.Keeper
	dns       *dns.Keeper
	runtime   *runtime.Runtime
	volumes   *volume.Manager
	csi       *csi.Manager
	revisions *revisions
	heartbeat *heartbeat
	problems  *problem.Set
	scope     *systemd.Scope // nil: pods run below CgroupRoot

	podManager atomic.Pointer[podManager] // nil until pods are recovered
	stopBy     atomic.Pointer[time.Time]  // not nil while the host shuts down
}

// New checks the configuration and opens what the agent keeps on disk. It
// starts nothing. It sets the process's umask to 022.
func New(cfg Config) (*Agent, error) {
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
	a := &Agent{cfg: cfg, logger: cfg.Logger.Named("agent"), problems: problem.NewSet()}
	up := upstream.DefaultConfig()
	up.Seeds, up.TLS, up.Logger = cfg.Servers, cfg.TLS, a.logger.Named("upstream")
	up.Path = filepath.Join(cfg.DataDir, "agent", "upstream.json")
	up.HeaderTimeout, up.Unauthorized = cfg.HeartbeatTimeout, cfg.Unauthorized
	var err error
	if a.pool, err = upstream.New(up); err != nil {
		return nil, err
	}
	a.transport, a.beats = a.pool.NewTransport(), a.pool.NewQuietTransport()
	if a.client, err = newClient(a.transport); err != nil {
		return nil, err
	}
	if a.revisions, err = openRevisions(filepath.Join(cfg.DataDir, "agent", "revision")); err != nil {
		return nil, err
	}
	boot, err := readBootID()
	if err != nil {
		return nil, err
	}
	a.heartbeat = &heartbeat{transport: a.client.time.observe(a.beats), interval: cfg.HeartbeatInterval, logger: a.logger.Named("heartbeat"), bootID: boot, kick: make(chan struct{}, 1)}
	if err := a.openLocal(); err != nil {
		return nil, err
	}
	a.heartbeat.acked, a.heartbeat.lease = a.runtime.Renew, a.runtime.Lease
	return a, nil
}

// openLocal opens the parts that deal with this machine.
func (a *Agent) openLocal() error {
	images := a.cfg.imageStore()
	images.Logger = a.logger.Named("image")
	var err error
	if a.images, err = image.New(images); err != nil {
		return err
	}
	a.network, err = network.New(a.cfg.network())
	if err != nil {
		return err
	}
	if a.addresses, err = address.New(a.cfg.addresses()); err != nil {
		return err
	}
	dc, err := a.cfg.dns()
	if err != nil {
		return err
	}
	a.scope = a.cfg.scope()
	dc.Scope = a.scope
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
	rc.Scope = a.scope
	if a.runtime, err = runtime.New(rc); err != nil {
		return err
	}
	return a.openVolumes()
}

// runtime is the configuration of the runtime that belongs to the agent's.
func (c *Config) runtime() (runtime.Config, error) {
	rc := runtime.DefaultConfig()
	rc.RunDir, rc.DataDir, rc.CgroupRoot = c.RunDir, c.DataDir, strings.Trim(c.CgroupRoot, "/")
	rc.ShimPath, rc.ContainerPids = c.ShimPath, c.ContainerPids
	if rc.ShimPath == "" {
		self, err := os.Executable()
		if err != nil {
			return rc, fmt.Errorf("find shepherd-shim: %w", err)
		}
		rc.ShimPath = filepath.Join(filepath.Dir(self), "shepherd-shim")
	}
	if c.Logger != nil {
		rc.Logger = c.Logger.Named("runtime")
	}
	return rc, nil
}

func (c *Config) network() network.Config {
	nc := network.Config{RunDir: c.RunDir, NodeName: c.NodeName, TunnelKeyFile: filepath.Join(c.DataDir, "agent", "wireguard.key")}
	nc.MTU, nc.AlwaysTunnel, nc.LeaveFirewall = c.PodMTU, c.PodTunnel == "always", c.HostFirewall == "off"
	for _, n := range c.MasqueradeExempt {
		if ip, ok := netip.AddrFromSlice(n.IP); ok {
			bits, _ := n.Mask.Size()
			nc.MasqueradeExempt = append(nc.MasqueradeExempt, netip.PrefixFrom(ip.Unmap(), bits))
		}
	}
	if c.Logger != nil {
		nc.Logger = c.Logger.Named("network")
	}
	return nc
}

// addresses of load balancers stay while the agent is away: pods answer there.
func (c *Config) addresses() address.Config {
	ac := address.Config{Dir: filepath.Join(c.RunDir, "addresses")}
	if c.Logger != nil {
		ac.Logger = c.Logger.Named("addresses")
	}
	return ac
}

func (c *Config) volumes(api *client) volume.Config {
	vc := volume.Config{DataDir: filepath.Join(c.DataDir, "volumes"), RunDir: filepath.Join(c.RunDir, "volumes"), KubeletDir: c.KubeletDir,
		LocalDir: filepath.Join(c.DataDir, "local-volumes"), Objects: objects{api}, Claims: objects{api}, Tokens: newTokens(api)}
	if c.Logger != nil {
		vc.Logger = c.Logger.Named("volume")
	}
	return vc
}

// Servers are the addresses at which the cluster may be found now: those that
// it named last, then those of the configuration.
func (a *Agent) Servers() []string {
	servers, _ := a.pool.Servers()
	for _, s := range a.cfg.Servers {
		if !slices.Contains(servers, s) {
			servers = append(servers, s)
		}
	}
	if at := slices.Index(servers, a.pool.Current()); at > 0 { // it is the most likely to respond
		servers[0], servers[at] = servers[at], servers[0]
	}
	return servers
}

// Run runs the agent until stopCh is closed and returns when all its loops
// have returned. Pods go on running, unless StopPods was called. An error means that it could not start.
func (a *Agent) Run(stopCh <-chan struct{}) (err error) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	stopped := make(chan struct{})
	defer close(stopped)
	go func() {
		select {
		case <-stopCh:
			cancel()
		case <-stopped:
		}
	}()
	defer func() { err = errors.Join(err, a.finishShutdown(), a.runtime.Close(), a.dns.Close()) }()
	defer a.transport.CloseIdleConnections()
	defer a.beats.CloseIdleConnections()

	machine, err := a.awaitMachine(ctx, a.peers())
	if err != nil || ctx.Err() != nil {
		return nil
	}
	standing := a.standing(machine)
	switch err := standing.take(ctx); {
	case errors.Is(err, errCopied):
		standing.rest(ctx)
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
	if err := a.cfg.noteFormat(); err != nil { // a full disk, perhaps, which is no reason to leave the pods alone
		a.logger.Error("downgrade protection is not in place: an older agent will not detect the newer state format", "error", err)
	}
	working, yield := context.WithCancelCause(ctx)
	defer yield(nil)
	l, err := a.loops(working, machine, standing, yield)
	if err != nil {
		return err
	}
	if local != nil {
		l.spawn("local API proxy", func(ctx context.Context) {
			persist(ctx, a.logger, "local API proxy", 5*time.Second, local.Run)
		})
	}
	l.wait()
	if errors.Is(context.Cause(working), errCopied) {
		standing.rest(ctx)
	}
	return nil
}

func (a *Agent) standing(m *machine) *standing {
	return &standing{path: filepath.Join(a.cfg.DataDir, "agent", "boot"), ran: filepath.Join(a.cfg.RunDir, "pods"), node: a.cfg.NodeName, boot: m.info.BootID, client: a.client.Nodes(),
		address: func() string { return m.address().String() }, logger: a.logger.Named("node")}
}

// peers are the servers that may decide which of the machine's addresses is its own.
func (a *Agent) peers() []string {
	servers, _ := a.pool.Servers()
	return append(servers, a.cfg.Servers...)
}

// readdress tells the cluster when the machine has another address.
func (a *Agent) readdress(m *machine, report chan struct{}) {
	was := m.address()
	changed, err := m.readdress(a.peers())
	if err != nil {
		a.logger.Debug("no node IP to advertise", "error", err) // the heartbeat says that no server answers
	}
	if changed {
		a.logger.Warn("node IP changed; advertising it to other nodes", "was", was, "now", m.address())
		kick(report)
	}
}

// awaitMachine looks at the machine. A network that is not up yet is waited
// for: machines boot in any order.
func (a *Agent) awaitMachine(ctx context.Context, peers []string) (*machine, error) {
	again := retry{base: 200 * time.Millisecond, limit: 5 * time.Second}
	for {
		m, err := readMachine(&a.cfg, peers)
		if err == nil {
			return m, nil
		}
		a.logger.Warn("cannot collect node information yet", "error", err)
		if !pause(ctx, again.next()) {
			return nil, ctx.Err()
		}
	}
}

// Cleanup stops every pod of the machine that cfg describes and removes all
// that an agent has made on it, but for images and the node's identity. No
// agent may be running. NodeName, Servers and TLS are not needed.
func Cleanup(ctx context.Context, cfg Config) (err error) {
	if err := cfg.checkFormat(); err != nil {
		return err
	}
	rc, err := cfg.runtime()
	if err != nil {
		return err
	}
	rc.Scope = cfg.scope()
	r, err := runtime.New(rc)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Close()) }()
	if cfg.PodLogDir != "" {
		if err := newCollected(&cfg, runtime.LogsDir(cfg.DataDir)).remove(); err != nil {
			return fmt.Errorf("unmount the pod logs: %w", err)
		}
	}
	if err := r.Cleanup(ctx); err != nil {
		return fmt.Errorf("stop pods: %w", err)
	}
	if err := cleanupNames(ctx, &cfg); err != nil {
		return err
	}
	if rc.Scope != nil {
		if err := rc.Scope.Stop(ctx); err != nil {
			return err
		}
	}
	n, err := network.New(cfg.network())
	if err != nil {
		return err
	}
	if err := n.Cleanup(ctx); err != nil {
		return fmt.Errorf("remove the pods' network: %w", err)
	}
	held, err := address.New(cfg.addresses())
	if err != nil {
		return err
	}
	if err := held.Cleanup(); err != nil {
		return fmt.Errorf("release load balancer VIPs: %w", err)
	}
	v, err := volume.New(cfg.volumes(nil))
	if err != nil {
		return err
	}
	if err := errors.Join(v.Cleanup(ctx), csi.Cleanup(cfg.csiRecordDir(), cfg.Logger)); err != nil {
		return fmt.Errorf("remove the pods' volumes: %w", err)
	}
	if err := v.ReleaseKubeletDir(); err != nil {
		return fmt.Errorf("unmount the kubelet directory: %w", err)
	}
	if err := os.Remove(cfg.formatFile()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("remove the agent's state format marker: %w", err)
	}
	return nil
}

// loops are the agent's goroutines.
type loops struct {
	ctx    context.Context
	logger hclog.Logger
	wg     sync.WaitGroup
	after  []func() // wait for what the goroutines have started
}

func (l *loops) wait() {
	l.wg.Wait()
	for _, wait := range l.after {
		wait()
	}
}

// spawn runs fn in a goroutine. A panic that leaves fn is followed by a new
// run of it.
func (l *loops) spawn(name string, fn func(context.Context)) {
	l.wg.Go(func() {
		again := retry{base: 200 * time.Millisecond, limit: 10 * time.Second}
		for l.ctx.Err() == nil {
			guard(l.logger, name, func() { fn(l.ctx) })
			pause(l.ctx, again.next())
		}
	})
}
