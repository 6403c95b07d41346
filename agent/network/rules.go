package network

import (
	"net/netip"
	"slices"

	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/policy"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

// rules holds all inputs of the node's nftables table, which is a pure function of them.
type rules struct {
	family nft.Family
	// podCIDR is this node's, and pods covers those of all nodes.
	podCIDR netip.Prefix
	pods    []service.Span
	// localPods are the addresses of this node's pods.
	localPods []netip.Addr
	// exempt are the destinations that are not masqueraded. The spans are sorted and disjoint.
	exempt []service.Span
	// dropTransit drops forwarded packets that are neither from nor to a pod; see transitFilter.
	dropTransit bool
	// bridges are the interface indexes of the machine's bridges. With br_netfilter, bridged packets pass
	// the forward hook too, although they are not routed.
	bridges []int
	// noFIB omits the reverse path filter, because the kernel lacks nft_fib.
	noFIB bool
	// blocked are the pods whose new connections are dropped.
	blocked []netip.Addr
	// services is the service CIDR, which is invalid while it is unknown.
	services netip.Prefix
	plan     *service.Plan
	policies *policy.Plan
	// resetFlows and hostTargets are the elements of setGone and setHostTargets.
	resetFlows, hostTargets []nft.Element
	// keepalives turns the responses to wakeups into keepalives.
	keepalives bool
	// nodes are the addresses of the other nodes.
	nodes []service.Span
	// nodeAddresses are all others that they may send from.
	nodeAddresses nodeAddresses
	// usesRoutedAddress is set if the node itself uses the second address of podCIDR; see ensureSource.
	usesRoutedAddress bool
	// tunnelPort is WireGuard's, 0 without a tunnel.
	tunnelPort uint16
	// steers is set if the tunnel is there to encrypt the traffic with some node.
	steers bool
	// podCIDRs are those of all nodes, and proxyPorts where this node's ingress proxy listens.
	podCIDRs   []netip.Prefix
	proxyPorts []netip.AddrPort
	// replicaPeers are those of the replicated and the moving volumes on this node.
	replicaPeers []netip.AddrPort
	// isolated is Config.Isolated.
	isolated bool
	// noFirewall says that no other program filters packets.
	noFirewall bool
}

// planRules exempts all pods and the CIDRs that the configuration names.
// router is set if the machine's administrator has enabled forwarding.
func planRules(own netip.Prefix, nodes []NodeRoute, exempt []netip.Prefix, router bool) rules {
	f, pods := nft.FamilyOf(own.Addr()), []netip.Prefix{own}
	for _, n := range nodes {
		if f.Has(n.PodCIDR.Addr()) {
			pods = append(pods, n.PodCIDR)
		}
	}
	return rules{family: f, podCIDR: own, pods: merge(pods), podCIDRs: pods, nodes: nodeSpans(nodes), exempt: merge(slices.Concat(pods, exempt)), dropTransit: !router, plan: &service.Plan{Family: f}, policies: &policy.Plan{}}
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
