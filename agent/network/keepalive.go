package network

import (
	"encoding/binary"
	"slices"
	"time"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/nft"
)

// The response to a wakeup leaves the node as a TCP keepalive, if the other end may still be there.
//
// A live end ignores a challenge ACK. So each conntrack on the path would see only equal ACKs in a row, count them as
// retransmissions, and cut its entry from five days to five minutes (nf_conntrack_tcp_max_retrans). The count lasts
// for as long as the connection is idle, so fewer wakeups would only delay that.
//
// A keepalive is the same segment with a sequence number that is one lower. A live end acknowledges it, which clears
// the count on every machine between the two, whatever it runs. The reset for a gone end is the same for both.
//
// After a node's return, each of its connections gets wakeRounds keepalives. As after any keepalive, conntrack still
// forgets a connection that then stays idle for five minutes, in two cases:
//
//   - An outside client is offline just then, and responds to none.
//   - One end's receive window is zero, and the other end has nothing more to send. A sender with waiting data keeps
//     the connection, because it probes the window.

const (
	// setProbed has the address and the conntrack ID of each end whose next ACK becomes a keepalive.
	setProbed = "probed"
	// probedTimeout is how long that ACK may take.
	probedTimeout = 2 * time.Second
)

// addKeepalives adds the chains that make keepalives. They exist only while there is uncertain evidence.
//
// Invariant: a wakeup changes at most one segment, and never one with data. If that is the ACK of a busy connection,
// the challenge ACK follows with the same numbers.
func (r *rules) addKeepalives(t *nft.Table) {
	if !r.keepalives {
		return
	}
	const chainIfEmpty, chainDecrement = "keepalive-if-empty", "keepalive"
	probed := r.wokenClients()
	probed.Name, probed.Timeout, probed.Size = setProbed, probedTimeout, 1<<20
	t.Sets = append(t.Sets, probed)

	record := slices.Concat(isWakeup(), r.changeWoken(setProbed, destinationAt, unix.NFT_DYNSET_OP_UPDATE))
	check := slices.Concat(lacksFlags(flagFIN|flagSYN|flagRST), r.isWoken(setProbed), goTo(chainIfEmpty))
	var ifEmpty []nft.Rule
	for size := uint32(tcpHeaderSize); size <= maxTCPHeaderSize; size += 4 {
		forget := r.changeWoken(setProbed, sourceAt, dynsetDelete)
		ifEmpty = append(ifEmpty, slices.Concat(r.isOnlyHeader(size), forget, goTo(chainDecrement)))
	}
	afterOutputNAT := &nft.Hook{Type: "filter", Number: unix.NF_INET_LOCAL_OUT, Priority: afterDNAT}
	beforeSNAT := &nft.Hook{Type: "filter", Number: unix.NF_INET_POST_ROUTING}
	t.Chains = append(t.Chains,
		nft.Chain{Name: chainDecrement, Rules: decrementSequence()},
		nft.Chain{Name: chainIfEmpty, Rules: ifEmpty},
		nft.Chain{Name: "keepalive-wakeups", Hook: afterOutputNAT, Rules: []nft.Rule{record}},
		nft.Chain{Name: "keepalive-responses", Hook: beforeSNAT, Rules: []nft.Rule{check}})
}

// isOnlyHeader matches a segment without data, whose TCP header has this size.
func (r *rules) isOnlyHeader(size uint32) nft.Rule {
	return nft.Rule{
		&expr.Meta{Key: expr.MetaKeyLEN, Register: 8},
		equals(nft.Native(r.ipHeaderSize() + size)...),
		&expr.Payload{DestRegister: 8, Base: expr.PayloadBaseTransportHeader, Offset: tcpLengthAt, Len: 1},
		&expr.Bitwise{SourceRegister: 8, DestRegister: 8, Len: 1, Mask: []byte{0xf0}, Xor: []byte{0}},
		equals(byte(size / 4 << 4)),
	}
}

// decrementSequence subtracts one from a segment's sequence number. nftables has no arithmetic, so the rules find
// the lowest bit that is set, and invert it together with all lower ones.
func decrementSequence() (list []nft.Rule) {
	const size, bits = 4, 32
	load := &expr.Payload{DestRegister: 8, Base: expr.PayloadBaseTransportHeader, Offset: tcpSequenceAt, Len: size}
	compute := func(mask, xor uint32) expr.Any {
		return &expr.Bitwise{SourceRegister: 8, DestRegister: 8, Len: size,
			Mask: binary.BigEndian.AppendUint32(nil, mask), Xor: binary.BigEndian.AppendUint32(nil, xor)}
	}
	store := &expr.Payload{OperationType: expr.PayloadWrite, SourceRegister: 8, Base: expr.PayloadBaseTransportHeader,
		Offset: tcpSequenceAt, Len: size, CsumType: expr.CsumTypeInet, CsumOffset: tcpChecksumAt}
	for i := range bits {
		bit := uint32(1) << i
		isSet := nft.Rule{load, compute(bit, 0), &expr.Cmp{Op: expr.CmpOpNeq, Register: 8, Data: make([]byte, size)}}
		if i == bits-1 {
			isSet = nil // zero wraps around
		}
		invert := nft.Rule{load, compute(^uint32(0), bit|(bit-1)), store, &expr.Verdict{Kind: expr.VerdictAccept}}
		list = append(list, slices.Concat(isSet, invert))
	}
	return list
}
