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
	// own are the addresses of this node's pods, pods those of all.
	own  netip.Prefix
	pods []span
	// here are the pods of this node that run.
	here []netip.Addr
	// exempt are the destinations that see a pod's own address; the node's
	// stands for it everywhere else, where nobody knows the way to a pod. The
	// spans are in order and apart from each other.
	exempt []span
	// guard drops what is forwarded neither from nor to a pod: answers to pods
	// need forwarding, which must not make a router of a machine that is none.
	guard bool
	// bridges are the machine's own, by their indexes. Where br_netfilter is loaded, what
	// passes from one of a bridge's ports to another comes here too, and is no routing.
	bridges []int
	// lenient believes pods which address is theirs: the kernel cannot tell (nft_fib_ipv4).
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
	nodes []span
	// tunnelPort is WireGuard's, 0 without a tunnel.
	tunnelPort uint16
	// podCIDRs are those of all nodes, and proxyPorts where this node's ingress proxy listens.
	podCIDRs   []netip.Prefix
	proxyPorts []netip.AddrPort
	// noFirewall says that no other program filters packets.
	noFirewall bool
}

// span is a range of addresses, both ends included.
type span struct{ first, last netip.Addr }

// planRules exempts all pods and the ranges that the configuration names.
// router says that the machine forwards for others by its owner's will.
func planRules(own netip.Prefix, nodes []NodeRoute, exempt []netip.Prefix, router bool) rules {
	pods := []netip.Prefix{own}
	for _, n := range nodes {
		pods = append(pods, n.PodCIDR)
	}
	return rules{own: own, pods: merge(pods), podCIDRs: pods, nodes: nodeSpans(nodes), exempt: merge(slices.Concat(pods, exempt)), guard: !router, plan: &service.Plan{}, policies: &policy.Plan{}}
}

// merge turns networks, which may contain each other, into spans that neither
// overlap nor touch.
func merge(networks []netip.Prefix) []span {
	spans := make([]span, 0, len(networks))
	for _, n := range networks {
		if n.Addr().Is4() {
			spans = append(spans, span{n.Masked().Addr(), lastAddr(n)})
		}
	}
	slices.SortFunc(spans, func(a, b span) int { return a.first.Compare(b.first) })
	out := spans[:0]
	for _, s := range spans {
		if n := len(out); n > 0 {
			// Next is invalid, and less than every address, after the last of all.
			if after := out[n-1].last.Next(); !after.IsValid() || s.first.Compare(after) <= 0 {
				if out[n-1].last.Less(s.last) {
					out[n-1].last = s.last
				}
				continue
			}
		}
		out = append(out, s)
	}
	return out
}

func lastAddr(n netip.Prefix) netip.Addr {
	b := n.Masked().Addr().As4()
	for bit := n.Bits(); bit < 32; bit++ {
		b[bit/8] |= 0x80 >> (bit % 8)
	}
	return netip.AddrFrom4(b)
}

// ranges are spans as a set holds them.
func ranges(spans []span) []nft.Element {
	out := make([]nft.Element, len(spans))
	for i, s := range spans {
		copy(out[i].Key[:], s.first.AsSlice())
		copy(out[i].Data[:], s.last.AsSlice())
	}
	return out
}
