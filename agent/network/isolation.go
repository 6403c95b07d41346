package network

import (
	"net/netip"
	"slices"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

const (
	// setInside has the cluster's pods, its other nodes and its servers.
	setInside = "isolation-inside"
	// loopbackIndex is the same in every network namespace.
	loopbackIndex = 1
)

// addIsolation refuses new connections that would leave the cluster: those of pods, those that a Service leads to an
// endpoint outside, and those of the ingress proxy. The chains see the destination after DNAT. Clients outside can
// still connect to pods. No NetworkPolicy can allow more, because the chains are separate.
func (r *rules) addIsolation(t *nft.Table) {
	if !r.isolated {
		return
	}
	var servers []netip.Prefix
	for _, server := range r.plan.Servers {
		servers = append(servers, netip.PrefixFrom(server.IP, server.IP.BitLen()))
	}
	inside := service.Union(slices.Concat(r.pods, r.nodes, merge(servers)))
	t.Sets = append(t.Sets, nft.Set{Name: setInside, Key: []nft.Type{r.family.Address()}, Interval: true, Elements: service.Intervals(r.family, inside)})

	refuse := func(sources ...nft.Rule) (list []nft.Rule) {
		for _, source := range sources {
			leaves := slices.Concat(stateIs(expr.CtStateBitNEW|expr.CtStateBitUNTRACKED), r.notIn(destinationAt, setInside), source)
			list = append(list,
				slices.Concat(leaves, protocolIs(unix.IPPROTO_TCP), nft.Rule{&expr.Reject{Type: unix.NFT_REJECT_TCP_RST}}),
				slices.Concat(leaves, nft.Rule{r.family.PortUnreachable()}))
		}
		return list
	}
	fromPod := addressIn(sourceAt, r.podCIDR)
	// The node-local DNS server has a Service's address without DNAT, so only its link shows that it is inside.
	toDNS := append(dnsLinkIs(expr.MetaKeyOIFNAME), &expr.Verdict{Kind: expr.VerdictAccept})
	forward := append([]nft.Rule{toDNS}, refuse(fromPod, r.fronts().Translated(false), r.fronts().Translated(true))...)
	forward = append(forward, slices.Concat(stateIs(expr.CtStateBitINVALID), r.notIn(destinationAt, setInside), fromPod,
		nft.Rule{&expr.Verdict{Kind: expr.VerdictDrop}}))
	toThisNode := nft.Rule{&expr.Meta{Key: expr.MetaKeyOIF, Register: 8}, equals(nft.Native(loopbackIndex)...), &expr.Verdict{Kind: expr.VerdictAccept}}
	t.Chains = append(t.Chains,
		nft.Chain{Name: "isolation-forward", Hook: &nft.Hook{Type: "filter", Number: unix.NF_INET_FORWARD}, Rules: forward},
		nft.Chain{Name: "isolation-output", Hook: &nft.Hook{Type: "filter", Number: unix.NF_INET_LOCAL_OUT}, Rules: append([]nft.Rule{toThisNode}, refuse(fromProxy)...)},
	)
}
