package network

import (
	"net"
	"net/netip"
	"slices"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/policy"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

// tableName is that of the table that each family has in the kernel.
const tableName = "shepherd"

// setExempt has all pods, and the networks of Config.MasqueradeExempt.
const setExempt = "exempt"

// Priorities of the kernel's hooks, where other programs expect translations and
// filters.
const (
	beforeTracking = -300
	beforeRouting  = -100
	afterDNAT      = beforeRouting + 1
	afterRouting   = 100
)

var loopback = netip.MustParsePrefix("127.0.0.0/8")

// table builds the whole nftables table. Its base chains are:
//
//	origin       drops spoofed packets of pods
//	prerouting   DNAT from a Service to one of its endpoints
//	output       the same for the node's own processes
//	postrouting  SNAT and masquerading
//	forward      drops transit traffic and outsiders' connections, and enforces NetworkPolicies
//
// The three NAT chains see only the first packet of a connection. The add methods describe further chains.
func (r *rules) table() *nft.Table {
	address := []nft.Type{r.family.Address()}
	t := &nft.Table{Sets: append(append(r.plan.Sets(), r.policies.Sets...),
		nft.Set{Name: policy.SetPods, Key: address, Interval: true, Elements: service.Intervals(r.family, r.pods)},
		nft.Set{Name: setExempt, Key: address, Interval: true, Elements: service.Intervals(r.family, r.exempt)},
		nft.Set{Name: "bridges", Key: []nft.Type{nft.Link, nft.Link}, Elements: bridgePairs(r.bridges)},
		nft.Set{Name: "self", Key: slices.Concat(address, address), Elements: hairpinPairs(r.localPods)},
	)}
	t.Chains = append(slices.Concat(r.plan.Chains, r.policies.Chains),
		nft.Chain{Name: "prerouting", Hook: &nft.Hook{Type: "nat", Number: unix.NF_INET_PRE_ROUTING, Priority: beforeRouting}, Rules: r.prerouting()},
		nft.Chain{Name: "output", Hook: &nft.Hook{Type: "nat", Number: unix.NF_INET_LOCAL_OUT, Priority: beforeRouting}, Rules: r.output()},
		nft.Chain{Name: "postrouting", Hook: &nft.Hook{Type: "nat", Number: unix.NF_INET_POST_ROUTING, Priority: afterRouting}, Rules: append(r.proxySource(), r.snat()...)},
		nft.Chain{Name: "origin", Hook: &nft.Hook{Type: "filter", Number: unix.NF_INET_PRE_ROUTING, Priority: beforeTracking}, Rules: append(slices.Concat(r.noDiscovery(), r.reversePathFilter()), r.refuseTCPProbes(), r.onlyProbes())},
		nft.Chain{Name: "forward", Hook: &nft.Hook{Type: "filter", Number: unix.NF_INET_FORWARD}, Rules: slices.Concat([]nft.Rule{clampMSS()}, r.forwardDNS(), r.dropUntranslated(), r.transitFilter(), r.podIPFilter(), r.policyFilter())},
	)
	r.addOutsiders(t)
	r.addLoopback(t)
	r.addUntracked(t)
	r.addBlocked(t)
	r.addResets(t)
	r.addProxyPolicies(t)
	r.addReplicaPorts(t)
	r.addSteering(t)
	r.addIsolation(t)
	r.addMarks(t)
	return t
}

// prerouting dispatches packets to frontends, and rejects others in the service CIDR.
func (r *rules) prerouting() []nft.Rule {
	var local []nft.Rule
	if r.family == nft.IPv4 { // loopback frontends are only for the node's own processes
		local = append(local, append(addressIn(destinationAt, loopback), &expr.Verdict{Kind: expr.VerdictAccept}))
	}
	dispatch := []nft.Rule{slices.Concat(addressIn(sourceAt, r.podCIDR), r.fronts().Lead(service.SetInside)), r.fronts().Lead(service.SetFronts)}
	return slices.Concat(local, r.resetProbes(), r.frontendFilter(), r.sourceRangeFilter(), dispatch, r.rejectUnknownServices())
}

func (r *rules) output() []nft.Rule {
	return slices.Concat([]nft.Rule{sendProbes(), sendDirect()}, r.sourceRangeFilter(), []nft.Rule{r.fronts().Lead(service.SetInside), r.fronts().Lead(service.SetFronts)}, r.rejectUnknownServices())
}

// sourceRangeFilter enforces loadBalancerSourceRanges.
func (r *rules) sourceRangeFilter() []nft.Rule {
	if len(r.plan.Strangers) == 0 {
		return nil
	}
	return []nft.Rule{r.fronts().Guard()}
}

func (r *rules) rejectUnknownServices() []nft.Rule {
	if !r.services.IsValid() || len(r.plan.Chains) == 0 {
		return nil
	}
	return []nft.Rule{slices.Concat(addressIn(destinationAt, r.services), service.Refuse())}
}

// snat rewrites the source wherever the reply would have no route, or would bypass this node.
func (r *rules) snat() []nft.Rule {
	masquerade := nft.Rule{&expr.Masq{FullyRandom: true}} // two flows that begin at once do not take the same port
	list := []nft.Rule{
		// Hairpin: a pod would not send its reply to its own address through the node.
		slices.Concat(r.isHairpin(), sourceNAT([...]netip.Addr{gateway, hairpin6}[r.family])),
		slices.Concat(addressIn(sourceAt, r.podCIDR), r.notIn(destinationAt, setExempt), masquerade),
	}
	// An external client's request is forwarded to an endpoint on another node. That endpoint would reply
	// directly, from an address that the client does not expect. Masquerading brings the reply back
	// through this node. Replies of local endpoints pass it anyway.
	for _, inside := range []bool{false, true} {
		list = append(list, slices.Concat(
			addressOutside(sourceAt, r.podCIDR), addressOutside(destinationAt, r.podCIDR), r.fronts().Translated(inside), masquerade))
	}
	return list
}

// transitFilter drops forwarded packets that are neither from nor to a pod.
//
// Invariant: the forwarding that pods need does not make the machine a router between its networks.
// Bridged packets pass, and so do those after DNAT, which this or another program has set up on purpose. A
// machine that its administrator has made a router gets no such rule.
func (r *rules) transitFilter() []nft.Rule {
	if !r.dropTransit {
		return nil
	}
	return []nft.Rule{slices.Concat(
		r.notIn(sourceAt, policy.SetPods), r.notIn(destinationAt, policy.SetPods), notTranslated(), notBridged,
		nft.Rule{&expr.Verdict{Kind: expr.VerdictDrop}},
	)}
}

// policyFilter applies the NetworkPolicies, if there are any. A pod may always reach itself.
func (r *rules) policyFilter() []nft.Rule {
	if len(r.policies.Rules) == 0 {
		return nil
	}
	itself := append(r.isHairpin(), &expr.Verdict{Kind: expr.VerdictAccept})
	return slices.Concat([]nft.Rule{itself}, r.admitResets(), r.policies.Rules)
}

// notBridged excludes bridged packets, whose input and output interface are the same bridge.
var notBridged = nft.Rule{
	&expr.Meta{Key: expr.MetaKeyIIF, Register: 8}, &expr.Meta{Key: expr.MetaKeyOIF, Register: 9},
	&expr.Lookup{SourceRegister: 8, SetName: "bridges", Invert: true},
}

// bridgePairs pairs each interface with itself.
func bridgePairs(links []int) []nft.Element {
	out := make([]nft.Element, len(links))
	for i, index := range links {
		copy(out[i].Key[:], nft.Native(uint32(index)))
		copy(out[i].Key[4:], nft.Native(uint32(index)))
	}
	return nft.Sort(out)
}

func notTranslated() nft.Rule {
	const translated = 1 << 5 // IPS_DST_NAT
	return nft.Rule{
		&expr.Ct{Key: expr.CtKeySTATUS, Register: 8},
		&expr.Bitwise{SourceRegister: 8, DestRegister: 8, Len: 4, Mask: nft.Native(translated), Xor: make([]byte, 4)},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 8, Data: make([]byte, 4)},
	}
}

const sourceAt, destinationAt = nft.Source, nft.Destination

func addressIn(at nft.Side, n netip.Prefix) nft.Rule      { return addressBy(expr.CmpOpEq, at, n) }
func addressOutside(at nft.Side, n netip.Prefix) nft.Rule { return addressBy(expr.CmpOpNeq, at, n) }

func addressBy(op expr.CmpOp, at nft.Side, n netip.Prefix) nft.Rule {
	f := nft.FamilyOf(n.Addr())
	return nft.Rule{f.Load(at, 8),
		&expr.Bitwise{SourceRegister: 8, DestRegister: 8, Len: f.Size(), Mask: net.CIDRMask(n.Bits(), n.Addr().BitLen()), Xor: make([]byte, f.Size())},
		&expr.Cmp{Op: op, Register: 8, Data: n.Masked().Addr().AsSlice()},
	}
}

func (r *rules) in(at nft.Side, set string) nft.Rule {
	return nft.Rule{r.family.Load(at, 8), &expr.Lookup{SourceRegister: 8, SetName: set}}
}

func (r *rules) notIn(at nft.Side, set string) nft.Rule {
	return nft.Rule{r.family.Load(at, 8), &expr.Lookup{SourceRegister: 8, SetName: set, Invert: true}}
}

func (r *rules) isHairpin() nft.Rule {
	return append(r.family.LoadPair(8), &expr.Lookup{SourceRegister: 8, SetName: "self"})
}

func sourceNAT(ip netip.Addr) nft.Rule {
	return nft.Rule{
		&expr.Immediate{Register: 8, Data: ip.AsSlice()},
		&expr.NAT{Type: expr.NATTypeSourceNAT, Family: uint32(nft.FamilyOf(ip).Number()), RegAddrMin: 8},
	}
}

// hairpinPairs are the connections of each pod to itself.
func hairpinPairs(pods []netip.Addr) []nft.Element {
	out := make([]nft.Element, len(pods))
	for i, ip := range pods {
		out[i] = nft.At(ip).Address(ip).Element()
	}
	return nft.Sort(out)
}

// reversePathFilter drops a pod's packet unless the route to its source leads back to that pod's link.
//
// Invariant: a source address identifies its pod. NetworkPolicies and the DNS server's per-client limits
// rely on that. A kernel without nft_fib cannot enforce it, and syncTable logs a warning.
func (r *rules) reversePathFilter() []nft.Rule {
	if r.noFIB {
		return nil
	}
	return []nft.Rule{{
		&expr.Meta{Key: expr.MetaKeyIIFNAME, Register: 1},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: []byte(linkPrefix)},
		&expr.Fib{Register: 1, FlagSADDR: true, FlagIIF: true, ResultOIF: true},
		&expr.Cmp{Op: expr.CmpOpEq, Register: 1, Data: make([]byte, 4)},
		&expr.Verdict{Kind: expr.VerdictDrop},
	}}
}

// dropUntranslated drops packets to the service CIDR that got no DNAT. Their only route is the loopback
// interface, where they would loop until their TTL expires.
func (r *rules) dropUntranslated() []nft.Rule {
	if !r.services.IsValid() {
		return nil
	}
	return []nft.Rule{slices.Concat(addressIn(destinationAt, r.services), notBridged, nft.Rule{&expr.Verdict{Kind: expr.VerdictDrop}})}
}

// equals compares what was loaded into register 8.
func equals(data ...byte) expr.Any { return &expr.Cmp{Op: expr.CmpOpEq, Register: 8, Data: data} }

func equalsPort(port uint16) expr.Any { return equals(byte(port>>8), byte(port)) }

func protocolIs(protocol byte) nft.Rule {
	return nft.Rule{&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: 8}, equals(protocol)}
}
