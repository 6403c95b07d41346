// Package netsync applies the cluster's Services, EndpointSlices, NetworkPolicies and Nodes to the
// node's network: nftables rules, routes, load balancer VIPs and the host firewall. Package network
// programs the kernel; this one watches the API and runs the loops.
package netsync

import (
	"context"
	"net/http"
	"net/netip"
	"slices"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/host/problem"
	"github.com/shepherd-project/shepherd/agent/network"
	"github.com/shepherd-project/shepherd/agent/upstream/apiclient"
	"github.com/shepherd-project/shepherd/agent/upstream/listwatch"
	"github.com/shepherd-project/shepherd/agent/upstream/nodewatch"
	"github.com/shepherd-project/shepherd/api/wire"
)

// Config configures a Syncer.
type Config struct {
	NodeName string
	// ExternalIPs enables spec.externalIPs of Services.
	ExternalIPs bool
	// HealthPort serves the node's health to load balancers; 0 turns it off.
	HealthPort int
	// SyncInterval is how often health check ports are opened and closed.
	SyncInterval time.Duration

	Client    *apiclient.Client
	Transport http.RoundTripper
	Network   *network.Manager
	VIPs      *VIPs
	Problems  *problem.Set
	Nodes     *nodewatch.Watcher
	// Pods returns the pods bound to this node, and whether they were ever listed.
	Pods func() (map[types.UID]*corev1.Pod, bool)

	// Routes triggers a sync of the routes. The Syncer kicks it too.
	Routes chan struct{}
	// NodeStatus is kicked when the node's WireGuard endpoint or its addresses have changed.
	NodeStatus chan<- struct{}
	// OnPodCIDR is called once the node's pod CIDR is configured.
	OnPodCIDR func()
	Heartbeat Heartbeat
	Servers   Servers
	Logger    hclog.Logger
}

// Syncer runs the loops that keep the node's network up to date.
type Syncer struct {
	cfg      *Config
	services *Services
	policies *Policies
	nftables *nftablesSyncer
	routes   *routeSyncer
}

// New returns a Syncer, and makes it the source of Services and policies for cfg.Network.
func New(cfg Config) *Syncer {
	logger, changed := cfg.Logger.Named("network"), make(chan struct{}, 1)
	policies := newPolicies(cfg.Client, cfg.Pods, cfg.Network, changed, logger)
	services := newServices(&cfg, policies, changed)
	cfg.Network.UseServices(services)
	cfg.Network.UsePolicies(policies)
	nftables := &nftablesSyncer{network: cfg.Network, problems: cfg.Problems, metrics: services.metrics, logger: logger}
	observer := newObserver(&cfg, services, cfg.VIPs)
	routes := &routeSyncer{cfg: &cfg, services: services, logger: cfg.Logger.Named("nodes"), nftables: nftables, observer: observer}
	return &Syncer{cfg: &cfg, services: services, policies: policies, nftables: nftables, routes: routes}
}

// Services returns the cache of Services and their endpoints.
func (s *Syncer) Services() *Services { return s.services }

// Policies returns the cache of NetworkPolicies.
func (s *Syncer) Policies() *Policies { return s.policies }

// Run runs all loops until ctx ends. Rules, routes and VIPs stay in place afterwards.
func (s *Syncer) Run(ctx context.Context) {
	g := loop.NewGroup(ctx, s.cfg.Logger)
	defer g.Wait()
	watch := func(name string, reflector func() *listwatch.Reflector) {
		g.Go(name, func(ctx context.Context) { s.cfg.Nodes.RunReflector(ctx, name, reflector()) })
	}
	g.Every("routes", routeInterval, s.cfg.Routes, s.routes.sync)
	s.startHostLoops(g)
	g.Every("nftables", nftablesInterval, nil, s.nftables.resync)
	g.Retry("peer liveness", time.Minute, s.routes.observer.watch.Run)
	g.Go("services", func(ctx context.Context) { s.nftables.run(ctx, s.services.changed) })
	watch("service watch", s.services.serviceReflector)
	watch("endpoint watch", s.services.sliceReflector)
	watch("policy watch", s.policies.reflector)
	g.Go("service CIDR", s.services.pollCIDR)
	g.Go("health ports", func(ctx context.Context) {
		ports := newHealthPorts(s.services, s.services.logger)
		ports.ipv6 = func() bool {
			own := s.cfg.Nodes.Own()
			return s.cfg.Network.HasIPv6() || own != nil && slices.ContainsFunc(wire.NodeIPs(own), netip.Addr.Is6)
		}
		ports.node, ports.nodePort = nodeHealth{forwards: s.forwards, node: s.cfg.Nodes.Own}, uint16(s.cfg.HealthPort)
		loop.Every(ctx, s.cfg.Logger, "health ports", s.cfg.SyncInterval, nil, ports.sync)
		ports.sync(ctx) // closes them
	})
	g.Every("VIP failover", vipInterval, nil, s.cfg.VIPs.sync)
	g.Retry("addresses", 5*time.Second, s.cfg.VIPs.keeper.Run)
}
