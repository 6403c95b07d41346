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
	// dynsetDelete is NFT_DYNSET_OP_DELETE.
	dynsetDelete = 2
)

var (
	dropPacket = nft.Rule{&expr.Verdict{Kind: expr.VerdictDrop}}
	sendReset  = nft.Rule{&expr.Reject{Type: unix.NFT_REJECT_TCP_RST}}
)

// addResets adds the rules that reset the connections with a gone end, and those that prevent wrong resets.
func (r *rules) addResets(t *nft.Table) {
	var named []nft.Rule
	if len(r.resetFlows) > 0 {
		key := []nft.Type{r.family.Address(), nft.Port, nft.Number}
		t.Sets = append(t.Sets, nft.Set{Name: setGone, Key: key, Elements: r.resetFlows})
		named = append(named, r.resetNamed())
	}
	t.Sets = append(t.Sets, nft.Set{Name: setHostTargets, Key: r.fronts().FrontKey(), Elements: r.hostTargets})

	invalid := slices.Concat(stateIs(expr.CtStateBitINVALID), lacksFlags(flagRST|flagFIN))
	t.Chains = append(t.Chains, nft.Chain{Name: "invalid", Rules: r.dropUntranslatable()})

	checkInvalid := slices.Concat(invalid, goTo("invalid"))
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
	r.addKeepalives(t)
}

// dropUntranslatable drops the invalid segments that may lack a translation by this node.
//
// Conntrack calls a segment far outside the window invalid, and does not translate it. It would reach an address
// that has no such connection, and the reset from there has the right sequence number.
//
// Two other kinds of segments are invalid too, and must pass:
//
//   - A reset or a FIN whose entry is gone. It is the last chance to end the session, so it does not come here.
//   - The traffic of other nodes, if only one of its directions is routed through this node. Each reply that this
//     node translates is from one of its pods, or is addressed to one of them or to the node itself.
func (r *rules) dropUntranslatable() []nft.Rule {
	toProxy := nft.Rule{r.family.Load(destinationAt, 8), equals(lastAddr(r.podCIDR).AsSlice()...)}
	list := slices.Concat([]nft.Rule{slices.Concat(toProxy, dropPacket)}, r.refuseUnused()) // no pod has that address
	list = append(list,
		slices.Concat(r.fronts().ToEndpoints(), dropPacket),
		slices.Concat(addressIn(sourceAt, r.podCIDR), dropPacket))

	toClients := []nft.Rule{addressIn(destinationAt, r.podCIDR)}
	if !r.noFIB {
		addressType := &expr.Fib{Register: 8, FlagDADDR: true, ResultADDRTYPE: true}
		toClients = append(toClients, nft.Rule{addressType, equals(nft.Native(unix.RTN_LOCAL)...)})
	}
	for _, fromEndpoint := range []nft.Rule{r.in(sourceAt, policy.SetPods), r.fronts().From(setHostTargets)} {
		for _, toClient := range toClients {
			list = append(list, slices.Concat(fromEndpoint, toClient, dropPacket))
		}
	}
	return list
}

func goTo(chain string) nft.Rule {
	return nft.Rule{&expr.Verdict{Kind: expr.VerdictGoto, Chain: chain}}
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

// isWoken matches the packets from an end that is in a set with those keys.
func (r *rules) isWoken(set string) nft.Rule {
	return append(r.loadWoken(sourceAt), &expr.Lookup{SourceRegister: 8, SetName: set})
}

// changeWoken adds one end of a packet to such a set, or deletes it.
func (r *rules) changeWoken(set string, end nft.Side, operation uint32) nft.Rule {
	return append(r.loadWoken(end), &expr.Dynset{SrcRegKey: 8, SetName: set, Operation: operation})
}

// isWakeup matches wakeups. Unlike a real SYN-ACK, a wakeup has zero as both of its numbers.
func isWakeup() nft.Rule {
	const numbersSize = 8
	return append(hasAnyFlag(flagSYN),
		&expr.Payload{DestRegister: 8, Base: expr.PayloadBaseTransportHeader, Offset: tcpSequenceAt, Len: numbersSize},
		equals(make([]byte, numbersSize)...))
}

// recordWakeup adds to wokenClients.
func (r *rules) recordWakeup() nft.Rule {
	return slices.Concat(isWakeup(), r.changeWoken(r.wokenClients().Name, destinationAt, unix.NFT_DYNSET_OP_UPDATE))
}

// ipHeaderSize is that of a header without options.
func (r *rules) ipHeaderSize() uint32 { return r.family.Offset(destinationAt) + r.family.Size() }

// admitResets lets the steps of a reset pass the NetworkPolicies, to which a gone pod is no allowed peer any more.
// They are a server's wakeup and reset, and one ACK of a client for each wakeup. Replies pass anyway.
//
// Invariant: this opens no connection, and keeps no denied stream going. It admits only segments of established
// connections to pods, which are no longer than a TCP header can be.
func (r *rules) admitResets() []nft.Rule {
	longest := r.ipHeaderSize() + maxTCPHeaderSize
	isShort := nft.Rule{
		&expr.Meta{Key: expr.MetaKeyLEN, Register: 8},
		&expr.Byteorder{SourceRegister: 8, DestRegister: 8, Op: expr.ByteorderHton, Len: 4, Size: 4},
		&expr.Cmp{Op: expr.CmpOpLte, Register: 8, Data: binary.BigEndian.AppendUint32(nil, longest)},
	}
	woken := r.wokenClients().Name
	wasWoken := slices.Concat(r.isWoken(woken), r.changeWoken(woken, sourceAt, dynsetDelete))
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
