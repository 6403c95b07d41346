package network

import (
	"encoding/binary"
	"slices"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/policy"
	"github.com/shepherd-project/shepherd/api/volume/replica"
)

// The main routing table sends pod IPs into the tunnel, and node IPs past it. Between public nodes, a packet mark
// selects another table for two exceptions:
//
//   - DRBD connects node IPs, and takes the tunnel. Its connections move without noticing, so the two agents need
//     not agree on the moment. Another address would need a reconnect, which costs a claim and a resync.
//   - A connection between a pod and an address outside the pod CIDRs keeps the direct route, because its replies
//     take that. These are mostly older than the tunnel. The kernel would end a masqueraded one if its interface changed.
//
// Arriving packets get the same marks, so that they pass a reverse path filter. The routes are of no effect
// without the marks, which an agent of v0.10.0 removes when it starts.
const (
	markTunnel = 0x40000000
	markPlain  = 0x08000000

	firstCopyPort = replica.FirstPort
	lastCopyPort  = replica.FirstPort + replica.MaxVolumes - 1
)

func (r *rules) addSteering(t *nft.Table) {
	if !r.steers {
		return
	}
	var (
		and        = slices.Concat[nft.Rule]
		fromTunnel = linkIs(expr.MetaKeyIIFNAME, tunnelLink)
	)
	arriving := []nft.Rule{
		and(fromTunnel, r.notIn(sourceAt, policy.SetPods), addMark(markTunnel)),
		and(fromTunnel, nft.Rule{&expr.Verdict{Kind: expr.VerdictAccept}}),
		and(r.in(sourceAt, policy.SetPods), notFromLocalPod, addMark(markPlain)),
	}
	copies := []nft.Rule{and(isCopyPort(destinationPortAt), addMark(markTunnel)), and(isCopyPort(sourcePortAt), addMark(markTunnel))}
	t.Chains = append(t.Chains,
		nft.Chain{Name: "steer-prerouting", Hook: &nft.Hook{Type: "filter", Number: unix.NF_INET_PRE_ROUTING, Priority: afterDNAT},
			Rules: slices.Concat(arriving, r.keepPlain())},
		nft.Chain{Name: "steer-output", Hook: &nft.Hook{Type: "route", Number: unix.NF_INET_LOCAL_OUT, Priority: afterDNAT},
			Rules: slices.Concat(r.keepPlain(), copies)},
	)
}

// keepPlain marks the packets to pods that will leave with a source outside the pod CIDRs. That source is the
// destination of the opposite direction. It is not yet known for a new connection to a Service, which is
// masqueraded to the tunnel's address.
func (r *rules) keepPlain() []nft.Rule {
	var (
		and       = slices.Concat[nft.Rule]
		toPod     = r.in(destinationAt, policy.SetPods)
		isNoPod   = &expr.Lookup{SourceRegister: 8, SetName: policy.SetPods, Invert: true}
		direction = &expr.Ct{Key: expr.CtKeyDIRECTION, Register: 8}
		request   = nft.Rule{direction, equals(0), nft.ReplyDestination{Register: 8}, isNoPod}
		reply     = nft.Rule{direction, equals(1), nft.OriginalDestination{Register: 8}, isNoPod}
	)
	return []nft.Rule{
		and(toPod, request, stateIs(expr.CtStateBitESTABLISHED|expr.CtStateBitRELATED), addMark(markPlain)),
		and(toPod, request, notTranslated(), addMark(markPlain)),
		and(toPod, reply, addMark(markPlain)),
	}
}

func isCopyPort(at uint32) nft.Rule {
	return append(protocolIs(unix.IPPROTO_TCP), portTo(8, at),
		&expr.Cmp{Op: expr.CmpOpGte, Register: 8, Data: binary.BigEndian.AppendUint16(nil, firstCopyPort)},
		&expr.Cmp{Op: expr.CmpOpLte, Register: 8, Data: binary.BigEndian.AppendUint16(nil, lastCopyPort)})
}

// addMark sets one bit of the packet mark, and ends the chain.
func addMark(bit uint32) nft.Rule { return changeMark(bit, bit) }

// changeMark gives the bits of mask a value, and ends the chain.
func changeMark(mask, value uint32) nft.Rule {
	return nft.Rule{
		&expr.Meta{Key: expr.MetaKeyMARK, Register: 8},
		&expr.Bitwise{SourceRegister: 8, DestRegister: 8, Len: 4, Mask: nft.Native(^mask), Xor: nft.Native(value)},
		&expr.Meta{Key: expr.MetaKeyMARK, SourceRegister: true, Register: 8},
		&expr.Verdict{Kind: expr.VerdictAccept},
	}
}
