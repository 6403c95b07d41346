package network

import (
	"net/netip"
	"slices"

	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/policy"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

// rules are what the contents of the node's packet filter table follow from,
// and nothing else: neither the kernel nor the clock has a say.
type rules struct {
	family nft.Family
	// own are the addresses of this node's pods, pods those of all.
	own  netip.Prefix
	pods []service.Span
	// here are the pods of this node that run.
	here []netip.Addr
	// exempt are the destinations that see a pod's own address; the node's
	// stands for it everywhere else, where nobody knows the way to a pod. The
	// spans are in order and apart from each other.
	exempt []service.Span
	// guard drops what is forwarded neither from nor to a pod: answers to pods
	// need forwarding, which must not make a router of a machine that is none.
	guard bool
	// bridges are the machine's own, by their indexes. Where br_netfilter is loaded, what
	// passes from one of a bridge's ports to another comes here too, and is no routing.
	bridges []int
	// lenient believes pods which address is theirs: the kernel cannot tell (nft_fib).
	lenient bool
	// greedy are pods that begin no connections for now.
	greedy []netip.Addr
	// services are the addresses of Services, invalid if not known.
	services netip.Prefix
	plan     *service.Plan
	policies *policy.Plan
	// servers are the API servers that keep their connections.
	servers []service.Target
	// nodes are the addresses of the other nodes.
	nodes []service.Span
	// sends says that the node itself uses the second address of own; see ensureSource.
	sends bool
	// tunnelPort is WireGuard's, 0 without a tunnel.
	tunnelPort uint16
	// podCIDRs are those of all nodes, and proxyPorts where this node's ingress proxy listens.
	podCIDRs   []netip.Prefix
	proxyPorts []netip.AddrPort
	// noFirewall says that no other program filters packets.
	noFirewall bool
}

// planRules exempts all pods and the ranges that the configuration names.
// router says that the machine forwards for others by its owner's will.
func planRules(own netip.Prefix, nodes []NodeRoute, exempt []netip.Prefix, router bool) rules {
	f, pods := nft.FamilyOf(own.Addr()), []netip.Prefix{own}
	for _, n := range nodes {
		if f.Has(n.PodCIDR.Addr()) {
			pods = append(pods, n.PodCIDR)
		}
	}
	return rules{family: f, own: own, pods: merge(pods), podCIDRs: pods, nodes: nodeSpans(nodes), exempt: merge(slices.Concat(pods, exempt)), guard: !router, plan: &service.Plan{Family: f}, policies: &policy.Plan{}}
}

// merge turns networks, which may contain each other, into spans that neither
// overlap nor touch.
func merge(networks []netip.Prefix) []service.Span {
	spans := make([]service.Span, 0, len(networks))
	for _, n := range networks {
		if n.IsValid() {
			spans = append(spans, service.SpanOf(n))
		}
	}
	return service.Union(spans)
}

func lastAddr(n netip.Prefix) netip.Addr {
	_, last := service.SpanOf(n).Ends()
	return last
}

func (r *rules) fronts() service.Rules { return service.Rules{Family: r.family} }
