package netsync

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"net/netip"
	"slices"
	"time"

	"github.com/hashicorp/go-hclog"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/host/problem"
	"github.com/shepherd-project/shepherd/agent/network"
	"github.com/shepherd-project/shepherd/api/base/lasterror"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/nodefeature"
)

// routeInterval is how often the routes are compared with the kernel's.
const routeInterval = 30 * time.Second

// routeSyncer configures the node's pod CIDR and the routes to other nodes' pods. It is for one goroutine.
type routeSyncer struct {
	cfg      *Config
	logger   hclog.Logger
	nftables *nftablesSyncer
	observer *observer
	services *Services

	configured []netip.Prefix // the pod CIDRs
	addresses  string         // of the machine, as last seen
	lastError  lasterror.Text
}

func (w *routeSyncer) sync(ctx context.Context) {
	nodes, synced := w.cfg.Nodes.List()
	if !synced {
		return // an empty list is not the same as no list
	}
	slices.SortFunc(nodes, CompareAge)
	var routes []network.NodeRoute
	others := map[netip.Addr]string{}
	own := &corev1.Node{}
	if i := slices.IndexFunc(nodes, func(n *corev1.Node) bool { return n.Name == w.cfg.NodeName }); i >= 0 {
		own = nodes[i]
	}
	w.services.setZone(own.Labels[corev1.LabelTopologyZone])
	ownEpoch := epochOf(own)
	for _, node := range nodes {
		if to := RoutesTo(own, node); node != own && len(to) > 0 {
			for i := range to {
				to[i].Lost, to[i].Silent = w.observer.isLost(node), w.observer.isSilent(node.Name)
				to[i].AwaitedClients = node.Annotations[wire.AnnotationAwaitedClients]
				to[i].Epoch = epochOf(node) + ownEpoch
			}
			routes = append(routes, to...)
			others[to[0].NodeIP] = node.Name
		}
	}
	w.observer.setNodes(nodes, others)
	fresh := w.configure(podCIDRs(own))
	offered := w.cfg.Network.TunnelOffer()
	errAddresses := w.exchangeAddresses(nodes, own)
	w.logError(ctx, errors.Join(errAddresses, w.cfg.Network.SyncRoutes(ctx, routes)))
	if w.cfg.Network.TunnelOffer() != offered {
		loop.Kick(w.cfg.NodeStatus)
	}
	w.nftables.resync(ctx)
	if fresh {
		w.cfg.OnPodCIDR()
	}
}

// epochOf changes at each step of a node's return from a reboot or an outage. The boot ID alone would come too
// early: a new boot writes it before it has any rules, with a condition that is Unknown until its agent runs.
func epochOf(node *corev1.Node) string {
	hash := fnv.New64a()
	fmt.Fprint(hash, node.Status.NodeInfo.BootID)
	for _, kind := range []corev1.NodeConditionType{corev1.NodeReady, wire.ConditionUnreachable} {
		c := wire.NodeCondition(node, kind)
		fmt.Fprint(hash, c.Status, c.LastTransitionTime.Unix())
	}
	isUnknown := func(c corev1.NodeCondition) bool { return c.Status == corev1.ConditionUnknown }
	fmt.Fprint(hash, slices.ContainsFunc(node.Status.Conditions, isUnknown))
	return fmt.Sprintf("%016x", hash.Sum64())
}

// CompareAge sorts Nodes by age. If two claim the same address, the older one gets it.
func CompareAge(a, b *corev1.Node) int {
	return cmp.Or(a.CreationTimestamp.Compare(b.CreationTimestamp.Time), cmp.Compare(a.Name, b.Name))
}

// logError logs the same error once.
func (w *routeSyncer) logError(ctx context.Context, err error) {
	if w.lastError.IsNew(err) && ctx.Err() == nil {
		w.logger.Warn("pods of other nodes cannot be reached", "error", err)
	}
}

// configure sets the node's pod CIDRs, and reports whether they are new. If the machine cannot use the
// second one, its pods go on with the first.
func (w *routeSyncer) configure(cidrs []netip.Prefix) bool {
	if len(cidrs) == 0 || slices.Equal(cidrs, w.configured) {
		return false
	}
	if err := w.cfg.Network.ConfigureAll(cidrs...); err == nil {
		w.cfg.Problems.Clear(problemPodCIDR)
	} else {
		w.cfg.Problems.Report(problem.Problem{Type: problemPodCIDR, Cause: fmt.Sprintf("pods get no addresses from %v: %v", cidrs[len(cidrs)-1], err),
			Remedy: "correct that; the agent retries, and pods that start afterwards get their addresses"})
		if cidrs = cidrs[:len(cidrs)-1]; len(cidrs) == 0 || slices.Equal(cidrs, w.configured) || w.cfg.Network.ConfigureAll(cidrs...) != nil {
			return false
		}
	}
	w.logger.Info("pod CIDR configured", "range", cidrs)
	if len(w.configured) > 0 {
		loop.Kick(w.services.refetch) // the cluster has gained a family
	}
	w.configured = cidrs
	return true
}

// podCIDRs returns those of a node, the primary one first.
func podCIDRs(node *corev1.Node) (cidrs []netip.Prefix) {
	for _, text := range append([]string{node.Spec.PodCIDR}, node.Spec.PodCIDRs...) {
		if cidr, err := netip.ParsePrefix(text); err == nil && !slices.Contains(cidrs, cidr) {
			cidrs = append(cidrs, cidr)
		}
	}
	return cidrs
}

// RoutesTo returns a route for each pod CIDR of another node, if that has an IP. The next hop is of the
// CIDR's family if both nodes have such an IP, and else of a family that they share.
func RoutesTo(from, to *corev1.Node) (routes []network.NodeRoute) {
	own, ips := wire.NodeIPs(from), wire.NodeIPs(to)
	if len(ips) == 2 && len(own) == 1 {
		ips = slices.DeleteFunc(ips, func(ip netip.Addr) bool { return ip.Is4() != own[0].Is4() })
	}
	if len(ips) == 0 {
		return nil
	}
	for _, cidr := range podCIDRs(to) {
		ip := ips[max(0, slices.IndexFunc(ips, func(ip netip.Addr) bool { return ip.Is4() == cidr.Addr().Is4() }))]
		isPublicEnd := func(end netip.Addr) bool { return end.Is4() == ip.Is4() && wire.IsPublicIP(end) }
		routes = append(routes, network.NodeRoute{PodCIDR: cidr, NodeIP: ip, Name: to.Name, Tunnel: to.Annotations[wire.AnnotationTunnel],
			Public:         isPublicEnd(ip) || slices.ContainsFunc(own, isPublicEnd),
			EncryptsPublic: slices.Contains(to.Status.DeclaredFeatures, nodefeature.PublicTunnels),
			Probes:         slices.Contains(to.Status.DeclaredFeatures, nodefeature.Probes), Down: !wire.NodeReady(to)})
	}
	return routes
}
