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

// Priorities of the kernel's hooks, where other programs expect translations and
// filters.
const (
	beforeTracking = -300
	beforeRouting  = -100
	afterDNAT      = beforeRouting + 1
	afterRouting   = 100
)

var loopback = netip.MustParsePrefix("127.0.0.0/8")

// table is the whole content of the packet filter:
//
//	origin       a pod sends from its own address alone
//	prerouting   what comes in for a Service goes to one of its endpoints
//	output       the same for what the node's own processes send
//	postrouting  who the other side sees as the sender
//	forward      nobody passes through the node but from and to pods, and these as
//	             their policies allow
//
// The middle three are asked for the first packet of each connection only. For what
// the add methods add see there.
func (r *rules) table() *nft.Table {
	address := []nft.Type{r.family.Address()}
	t := &nft.Table{Sets: append(append(r.plan.Sets(), r.policies.Sets...),
		nft.Set{Name: policy.SetPods, Key: address, Interval: true, Elements: service.Intervals(r.family, r.pods)},
		nft.Set{Name: "exempt", Key: address, Interval: true, Elements: service.Intervals(r.family, r.exempt)},
		nft.Set{Name: "bridges", Key: []nft.Type{nft.Link, nft.Link}, Elements: crossings(r.bridges)},
		nft.Set{Name: "self", Key: slices.Concat(address, address), Elements: pairs(r.here)},
	)}
	t.Chains = append(slices.Concat(r.plan.Chains, r.policies.Chains),
		nft.Chain{Name: "prerouting", Hook: &nft.Hook{Type: "nat", Number: unix.NF_INET_PRE_ROUTING, Priority: beforeRouting}, Rules: r.incoming()},
		nft.Chain{Name: "output", Hook: &nft.Hook{Type: "nat", Number: unix.NF_INET_LOCAL_OUT, Priority: beforeRouting}, Rules: r.outgoing()},
		nft.Chain{Name: "postrouting", Hook: &nft.Hook{Type: "nat", Number: unix.NF_INET_POST_ROUTING, Priority: afterRouting}, Rules: append(r.proxySource(), r.senders()...)},
		nft.Chain{Name: "origin", Hook: &nft.Hook{Type: "filter", Number: unix.NF_INET_PRE_ROUTING, Priority: beforeTracking}, Rules: append(slices.Concat(r.noDiscovery(), r.origin()), r.onlyProbes())},
		nft.Chain{Name: "forward", Hook: &nft.Hook{Type: "filter", Number: unix.NF_INET_FORWARD}, Rules: slices.Concat([]nft.Rule{clampMSS()}, r.circling(), r.through(), r.allowed())},
	)
	r.addLoopback(t)
	r.addUntracked(t)
	r.addGreedy(t)
	r.addAPIReset(t)
	r.addProxyPolicies(t)
	r.addMarks(t)
	return t
}

// incoming refuses what nobody answers among the addresses of Services.
func (r *rules) incoming() []nft.Rule {
	var local []nft.Rule
	if r.family == nft.IPv4 { // what leads to a pod at a loopback address is for the node's own processes
		local = append(local, append(addressIn(destinationAt, loopback), &expr.Verdict{Kind: expr.VerdictAccept}))
	}
	lead := []nft.Rule{slices.Concat(addressIn(sourceAt, r.own), r.fronts().Lead(service.SetInside)), r.fronts().Lead(service.SetFronts)}
	return slices.Concat(local, r.guarded(), lead, r.unknown())
}

func (r *rules) outgoing() []nft.Rule {
	return slices.Concat(r.guarded(), []nft.Rule{r.fronts().Lead(service.SetInside), r.fronts().Lead(service.SetFronts)}, r.unknown())
}

// guarded keeps callers from the load balancers that do not take them.
func (r *rules) guarded() []nft.Rule {
	if len(r.plan.Strangers) == 0 {
		return nil
	}
	return []nft.Rule{r.fronts().Guard()}
}

func (r *rules) unknown() []nft.Rule {
	if !r.services.IsValid() || len(r.plan.Chains) == 0 {
		return nil
	}
	return []nft.Rule{slices.Concat(addressIn(destinationAt, r.services), service.Refuse())}
}

// senders replaces senders whom the answer would not find, or would find by
// another way than the one that it has to take back.
func (r *rules) senders() []nft.Rule {
	masquerade := nft.Rule{&expr.Masq{FullyRandom: true}} // two flows that begin at once do not take the same port
	list := []nft.Rule{
		// A pod that reached itself does not answer to its own address.
		slices.Concat(r.toItself(), sourceNAT([...]netip.Addr{gateway, hairpin6}[r.family])),
		slices.Concat(addressIn(sourceAt, r.own), r.notIn(destinationAt, "exempt"), masquerade),
	}
	// A client outside has asked this node, and its request goes to an endpoint on
	// another node. That endpoint would answer the client directly, and the client
	// would not accept an answer from there. So the request gets this node's address as
	// its sender, and the answer comes back by this node. Endpoints on this node need
	// nothing: their answers come by here anyway.
	for _, inside := range []bool{false, true} {
		list = append(list, slices.Concat(
			addressOutside(sourceAt, r.own), addressOutside(destinationAt, r.own), r.fronts().Translated(inside), masquerade))
	}
	return list
}

// through lets pass what was translated, here or by another program: whoever
// opened that way wanted it.
func (r *rules) through() []nft.Rule {
	if !r.guard {
		return nil
	}
	return []nft.Rule{slices.Concat(
		r.notIn(sourceAt, policy.SetPods), r.notIn(destinationAt, policy.SetPods), notTranslated(), notBridged,
		nft.Rule{&expr.Verdict{Kind: expr.VerdictDrop}},
	)}
}

// allowed asks the policies, if there are any. What a pod says to itself is its own
// business.
func (r *rules) allowed() []nft.Rule {
	if len(r.policies.Rules) == 0 {
		return nil
	}
	itself := append(r.toItself(), &expr.Verdict{Kind: expr.VerdictAccept})
	return append([]nft.Rule{itself}, r.policies.Rules...)
}

// notBridged: a packet that a bridge passes on comes from it and goes to it.
var notBridged = nft.Rule{
	&expr.Meta{Key: expr.MetaKeyIIF, Register: 8}, &expr.Meta{Key: expr.MetaKeyOIF, Register: 9},
	&expr.Lookup{SourceRegister: 8, SetName: "bridges", Invert: true},
}

// crossings are the ways from each link back to itself.
func crossings(links []int) []nft.Element {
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

func (r *rules) toItself() nft.Rule {
	return append(r.family.LoadPair(8), &expr.Lookup{SourceRegister: 8, SetName: "self"})
}

func sourceNAT(ip netip.Addr) nft.Rule {
	return nft.Rule{
		&expr.Immediate{Register: 8, Data: ip.AsSlice()},
		&expr.NAT{Type: expr.NATTypeSourceNAT, Family: uint32(nft.FamilyOf(ip).Number()), RegAddrMin: 8},
	}
}

// pairs are the connections of each pod to itself.
func pairs(pods []netip.Addr) []nft.Element {
	out := make([]nft.Element, len(pods))
	for i, ip := range pods {
		out[i] = nft.At(ip).Address(ip).Element()
	}
	return nft.Sort(out)
}

// origin drops what a pod sends in the name of another one, which its policies or its
// share of the name server might let pass: the way back has to lead to its link.
func (r *rules) origin() []nft.Rule {
	if r.lenient {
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

// circling: what is for a Service and was not translated has no way but the loopback
// interface, where it would go round until its time is up.
func (r *rules) circling() []nft.Rule {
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
