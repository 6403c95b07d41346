package netsync

import (
	"cmp"
	"context"
	"net/netip"
	"slices"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/internal/loop"
	"github.com/shepherd-project/shepherd/agent/internal/machine"
	"github.com/shepherd-project/shepherd/agent/internal/nodewatch"
	"github.com/shepherd-project/shepherd/agent/network"
	"github.com/shepherd-project/shepherd/api/wire"
)

// routeInterval is how often the routes are compared with the kernel's.
const routeInterval = 30 * time.Second

// routeSyncer configures the node's pod CIDR and the routes to other nodes' pods. It is for one goroutine.
type routeSyncer struct {
	cfg      *Config
	logger   hclog.Logger
	nftables *nftablesSyncer
	observer *observer

	configured string // the pod CIDR
	lastError  string
}

func (w *routeSyncer) sync(ctx context.Context) {
	nodes, synced := w.cfg.Nodes.List()
	if !synced {
		return // an empty list is not the same as no list
	}
	slices.SortFunc(nodes, CompareAge)
	var routes []network.NodeRoute
	others := map[netip.Addr]string{}
	var own string
	for _, node := range nodes {
		if node.Name == w.cfg.NodeName {
			own = node.Spec.PodCIDR
			continue
		}
		if r, ok := RouteTo(node); ok {
			routes = append(routes, r)
			others[r.NodeIP] = node.Name
		}
	}
	w.observer.setNodes(nodes, others)
	fresh := w.configure(own)
	offered := w.cfg.Network.TunnelOffer()
	w.logError(ctx, w.cfg.Network.SyncRoutes(ctx, routes))
	if w.cfg.Network.TunnelOffer() != offered {
		loop.Kick(w.cfg.NodeStatus)
	}
	w.nftables.resync(ctx)
	if fresh {
		w.cfg.OnPodCIDR()
	}
}

// CompareAge sorts Nodes by age. If two claim the same address, the older one gets it.
func CompareAge(a, b *corev1.Node) int {
	return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), cmp.Compare(a.Name, b.Name))
}

// logError logs the same error once.
func (w *routeSyncer) logError(ctx context.Context, err error) {
	problem := ""
	if err != nil {
		problem = err.Error()
	}
	if err != nil && problem != w.lastError && ctx.Err() == nil {
		w.logger.Warn("pods of other nodes cannot be reached", "error", err)
	}
	w.lastError = problem
}

// configure sets the node's pod CIDR, and reports whether it is new.
func (w *routeSyncer) configure(cidr string) bool {
	if cidr == "" || cidr == w.configured {
		return false
	}
	prefix, err := netip.ParsePrefix(cidr)
	if err == nil {
		err = w.cfg.Network.Configure(prefix)
	}
	if err != nil {
		w.logger.Error("pod addresses", "range", cidr, "error", err)
		return false
	}
	w.logger.Info("pod CIDR configured", "range", cidr)
	w.configured = cidr
	return true
}

// RouteTo returns the route to another node's pods, if it has a pod CIDR and an IP.
func RouteTo(node *corev1.Node) (network.NodeRoute, bool) {
	prefix, err := netip.ParsePrefix(node.Spec.PodCIDR)
	if err != nil {
		return network.NodeRoute{}, false
	}
	for _, a := range wire.AddressesOf(node) {
		if ip, err := netip.ParseAddr(a.Address); err == nil && a.Type == corev1.NodeInternalIP && ip.Is4() {
			return network.NodeRoute{PodCIDR: prefix, NodeIP: ip, Name: node.Name, Tunnel: node.Annotations[wire.AnnotationTunnel],
				Probes: slices.Contains(node.Status.DeclaredFeatures, machine.FeatureProbes), Down: !nodewatch.IsReady(node)}, true
		}
	}
	return network.NodeRoute{}, false
}
