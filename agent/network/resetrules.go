package network

import (
	"encoding/binary"
	"net/netip"
	"slices"
	"time"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/policy"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

const (
	// setGone has the gone end and the conntrack ID of each connection to reset.
	setGone = "gone"
	// setHostTargets has the TCP endpoints of Services that are outside the pod network.
	setHostTargets = "host-targets"
	// ctID is NFT_CT_ID, the ID of a packet's conntrack entry.
	ctID expr.CtKey = 23
)

var (
	dropPacket = nft.Rule{&expr.Verdict{Kind: expr.VerdictDrop}}
	sendReset  = nft.Rule{&expr.Reject{Type: unix.NFT_REJECT_TCP_RST}}
)

// addResets adds the rules that reset the connections with a gone end, and those that prevent wrong resets.
//
// Conntrack calls a segment far outside the window invalid, and does not translate it. It would reach an address
// that has no such connection, and the reset from there has the right sequence number. So invalid segments are
// dropped wherever they may lack a translation. Resets pass, because one for an unknown connection is invalid too.
func (r *rules) addResets(t *nft.Table) {
	var named []nft.Rule
	if len(r.resetFlows) > 0 {
		key := []nft.Type{r.family.Address(), nft.Port, nft.Number}
		t.Sets = append(t.Sets, nft.Set{Name: setGone, Key: key, Elements: r.resetFlows})
		named = append(named, r.resetNamed())
	}
	t.Sets = append(t.Sets, nft.Set{Name: setHostTargets, Key: r.fronts().FrontKey(), Elements: r.hostTargets})

	invalid := slices.Concat(stateIs(expr.CtStateBitINVALID), lacksFlags(flagRST))
	toProxy := nft.Rule{r.family.Load(destinationAt, 8), equals(lastAddr(r.podCIDR).AsSlice()...)}
	t.Chains = append(t.Chains, nft.Chain{Name: "invalid", Rules: slices.Concat(
		[]nft.Rule{slices.Concat(toProxy, dropPacket)}, // no pod has that address
		r.refuseUnused(),
		[]nft.Rule{
			slices.Concat(r.in(sourceAt, policy.SetPods), dropPacket),
			slices.Concat(r.fronts().From(setHostTargets), dropPacket),
			slices.Concat(r.fronts().ToEndpoints(), dropPacket),
		},
	)})

	checkInvalid := slices.Concat(invalid, nft.Rule{&expr.Verdict{Kind: expr.VerdictGoto, Chain: "invalid"}})
	incoming := slices.Concat(named, []nft.Rule{checkInvalid}, r.refuseUnused())
	outgoing := append(named, slices.Concat(invalid, r.in(destinationAt, policy.SetPods), dropPacket))
	if len(r.policies.Rules) > 0 { // see admitResets
		t.Sets = append(t.Sets, r.wokenClients())
		outgoing = append(outgoing, r.recordWakeup())
	}
	hook := func(number uint32) *nft.Hook { return &nft.Hook{Type: "filter", Number: number, Priority: afterDNAT} }
	t.Chains = append(t.Chains,
		nft.Chain{Name: "reset-incoming", Hook: hook(unix.NF_INET_PRE_ROUTING), Rules: incoming},
		nft.Chain{Name: "reset-outgoing", Hook: hook(unix.NF_INET_LOCAL_OUT), Rules: outgoing})
}

// resetNamed responds to what a survivor sends to the gone end. Its resets pass, because that end may still run.
func (r *rules) resetNamed() nft.Rule {
	isNamed := nft.Rule{
		r.family.Load(destinationAt, 8),
		portTo(8+r.family.Registers(), destinationPortAt),
		&expr.Ct{Key: ctID, Register: 9 + r.family.Registers()},
		&expr.Lookup{SourceRegister: 8, SetName: setGone},
	}
	return slices.Concat(lacksFlags(flagRST), isNamed, sendReset)
}

// refuseUnused responds with a reset for the addresses of the node's pod CIDR that no pod has. The route of
// rejectUnused only causes ICMP errors, which the kernel rate limits, and which end no established connection.
//
// Invariant: it never responds for a live pod. So an address must lack both a lease and a route: the table learns
// of a new lease late, and a network manager may delete a route.
func (r *rules) refuseUnused() []nft.Rule {
	if r.noFIB {
		return nil
	}
	noLease := nft.Rule{
		r.family.Load(destinationAt, 8),
		r.family.Load(destinationAt, 8+r.family.Registers()),
		&expr.Lookup{SourceRegister: 8, SetName: "self", Invert: true},
	}
	noRoute := nft.Rule{&expr.Fib{Register: 8, FlagDADDR: true, ResultOIF: true}, equals(nft.Native(0)...)}
	probeAddresses := netip.PrefixFrom(directAddress(r.podCIDR), r.podCIDR.Addr().BitLen()-1)
	return []nft.Rule{slices.Concat(addressIn(destinationAt, r.podCIDR), noLease,
		addressOutside(destinationAt, probeAddresses), noRoute, protocolIs(unix.IPPROTO_TCP), sendReset)}
}

// wokenClients has the address and the conntrack ID of each client that has just got a wakeup.
func (r *rules) wokenClients() nft.Set {
	return nft.Set{Name: "woken", Key: []nft.Type{r.family.Address(), nft.Number}, Timeout: time.Second, Size: 1 << 16}
}

// loadWoken loads a key of wokenClients.
func (r *rules) loadWoken(client nft.Side) nft.Rule {
	return nft.Rule{r.family.Load(client, 8), &expr.Ct{Key: ctID, Register: 8 + r.family.Registers()}}
}

// recordWakeup adds to wokenClients. Unlike a real SYN-ACK, a wakeup has zero as both of its numbers.
func (r *rules) recordWakeup() nft.Rule {
	const numbersAt, numbersSize = 4, 8
	noNumbers := nft.Rule{
		&expr.Payload{DestRegister: 8, Base: expr.PayloadBaseTransportHeader, Offset: numbersAt, Len: numbersSize},
		equals(make([]byte, numbersSize)...),
	}
	add := &expr.Dynset{SrcRegKey: 8, SetName: r.wokenClients().Name, Operation: unix.NFT_DYNSET_OP_UPDATE}
	return slices.Concat(hasAnyFlag(flagSYN), noNumbers, r.loadWoken(destinationAt), nft.Rule{add})
}

// admitResets lets the steps of a reset pass the NetworkPolicies, to which a gone pod is no allowed peer any more.
// They are a server's wakeup and reset, and one ACK of a client for each wakeup. Replies pass anyway.
//
// Invariant: this opens no connection, and keeps no denied stream going. It admits only segments of established
// connections to pods, which are no longer than a TCP header can be.
func (r *rules) admitResets() []nft.Rule {
	const maxHeaderSize, dynsetDelete = 60, 2
	longest := r.family.Offset(destinationAt) + r.family.Size() + maxHeaderSize
	isShort := nft.Rule{
		&expr.Meta{Key: expr.MetaKeyLEN, Register: 8},
		&expr.Byteorder{SourceRegister: 8, DestRegister: 8, Op: expr.ByteorderHton, Len: 4, Size: 4},
		&expr.Cmp{Op: expr.CmpOpLte, Register: 8, Data: binary.BigEndian.AppendUint32(nil, longest)},
	}
	woken := r.wokenClients().Name
	wasWoken := slices.Concat(
		r.loadWoken(sourceAt), nft.Rule{&expr.Lookup{SourceRegister: 8, SetName: woken}},
		r.loadWoken(sourceAt), nft.Rule{&expr.Dynset{SrcRegKey: 8, SetName: woken, Operation: dynsetDelete}})
	admit := slices.Concat(stateIs(expr.CtStateBitESTABLISHED), r.in(destinationAt, policy.SetPods),
		nft.Rule{&expr.Verdict{Kind: expr.VerdictAccept}})
	return []nft.Rule{
		r.recordWakeup(),
		slices.Concat(hasAnyFlag(flagSYN|flagRST), isShort, admit),
		slices.Concat(lacksFlags(flagPSH), isShort, wasWoken, admit),
	}
}

// hostTargetsOf returns the elements of setHostTargets.
func hostTargetsOf(plan *service.Plan, pods []service.Span) []nft.Element {
	var targets []nft.Element
	for i := range plan.Endpoints {
		data := plan.Endpoints[i].WholeData()
		ip, port := plan.Family.Decode(data[:]), binary.BigEndian.Uint16(data[plan.Family.Size():])
		if !slices.ContainsFunc(pods, func(s service.Span) bool { return s.Contains(ip) }) {
			targets = append(targets, nft.At(ip).Protocol(unix.IPPROTO_TCP).Port(port).Element())
		}
	}
	return nft.Sort(targets)
}

// stateIs matches packets in one of these conntrack states.
func stateIs(states uint32) nft.Rule {
	return nft.Rule{
		&expr.Ct{Key: expr.CtKeySTATE, Register: 8},
		&expr.Bitwise{SourceRegister: 8, DestRegister: 8, Len: 4, Mask: nft.Native(states), Xor: make([]byte, 4)},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: 8, Data: make([]byte, 4)},
	}
}

// lacksFlags matches TCP segments with none of these flags.
func lacksFlags(flags byte) nft.Rule { return flagsBy(expr.CmpOpEq, flags) }

// hasAnyFlag matches the other TCP segments.
func hasAnyFlag(flags byte) nft.Rule { return flagsBy(expr.CmpOpNeq, flags) }

// flagsBy compares some flags of a TCP segment with zero.
func flagsBy(op expr.CmpOp, flags byte) nft.Rule {
	return append(protocolIs(unix.IPPROTO_TCP),
		&expr.Payload{DestRegister: 8, Base: expr.PayloadBaseTransportHeader, Offset: tcpFlagsAt, Len: 1},
		&expr.Bitwise{SourceRegister: 8, DestRegister: 8, Len: 1, Mask: []byte{flags}, Xor: []byte{0}},
		&expr.Cmp{Op: op, Register: 8, Data: []byte{0}})
}
