package firewall

import (
	"bytes"
	"encoding/binary"

	"golang.org/x/sys/unix"
)

// The bits that invert the parts of struct ipt_ip and struct ip6t_ip6.
const invertLink, invertDestination, invertFragments, invertProtocol = 0x01, 0x10, 0x20, 0x40

// effect takes a rule that parseEntry has accepted.
func (l *legacy) effect(p *syn, r rule) effect {
	e := effect{match: l.matchSelector(p, r.raw), target: r.target}
	targetAt := int(binary.NativeEndian.Uint16(r.raw[l.offsetsAt:]))
	for m := r.raw[l.entrySize:targetAt]; len(m) >= extensionSize; {
		size := int(binary.NativeEndian.Uint16(m))
		e.match = min(e.match, p.matchExtension(unix.ByteSliceToString(m[2:extensionSize-1]), m[extensionSize:size]))
		m = m[size:]
	}
	gotoFlag := byte(0x02)
	if l == legacy6 {
		gotoFlag = 0x04
	}
	switch {
	case r.returns:
		e.action = doReturn
	case r.verdict == leave:
		e.action = doAccept
	case r.verdict == deny:
		e.action = doDeny
	case r.verdict == jump && r.raw[l.selectorSize]&gotoFlag != 0:
		e.action = doGoto
	case r.verdict == jump:
		e.action = doJump
	}
	return e
}

// matchSelector reads the source, the destination and their masks, two interfaces and their masks, and the protocol.
func (l *legacy) matchSelector(p *syn, entry []byte) match {
	ip := p.to.Addr().AsSlice()
	n := len(ip)
	destination, sourceMask, destinationMask, links := entry[n:2*n], entry[2*n:3*n], entry[3*n:4*n], entry[4*n:]
	protocol := binary.NativeEndian.Uint16(links[64:])
	flags, inverted := entry[l.selectorSize], entry[l.selectorSize+1]
	m := min(
		matchMasked(ip, destination, destinationMask).invertedIf(inverted&invertDestination != 0),
		matchMasked(p.linkName(), links[:16], links[32:48]).invertedIf(inverted&invertLink != 0),
		matchIf(protocol == 0 || protocol == unix.IPPROTO_TCP).invertedIf(inverted&invertProtocol != 0),
		matchIf(flags&l.fragments == 0 || inverted&invertFragments != 0),
	)
	if len(bytes.Trim(sourceMask, "\x00")) > 0 {
		return min(m, perhaps)
	}
	return m
}

func matchMasked(value, want, mask []byte) match {
	for i := range value {
		if (value[i]^want[i])&mask[i] != 0 {
			return never
		}
	}
	return always
}

// matchExtension takes a match of iptables, which both backends have. The layouts are those of linux/netfilter/xt_*.h.
func (p *syn) matchExtension(name string, data []byte) match {
	var info [160]byte
	copy(info[:], data)
	u16 := func(at int) uint16 { return binary.NativeEndian.Uint16(info[at:]) }
	u32 := func(at int) uint32 { return binary.NativeEndian.Uint32(info[at:]) }
	switch name {
	case "comment":
		return always
	case "tcp":
		if option := info[8]; option != 0 {
			return perhaps
		}
		return min(
			matchIf(u16(0) <= clientPort && clientPort <= u16(2)).invertedIf(info[11]&1 != 0),
			matchIf(u16(4) <= p.to.Port() && p.to.Port() <= u16(6)).invertedIf(info[11]&2 != 0),
			matchIf(flagSYN&info[9] == info[10]).invertedIf(info[11]&4 != 0),
		)
	case "multiport":
		const source, destination = 0, 1 // otherwise it is either
		listed := (info[0] != source && listsPort(info[:], p.to.Port())) || (info[0] != destination && listsPort(info[:], clientPort))
		return matchIf(listed).invertedIf(info[47] != 0)
	case "state":
		return matchIf(u32(0)&stateNew != 0)
	case "conntrack":
		const byState, stateAlias = 1, 1 << 13
		if u16(146)&^stateAlias != byState {
			return perhaps
		}
		return matchIf(u16(150)&stateNew != 0).invertedIf(u16(148)&byState != 0)
	case "addrtype":
		if ofSource := u16(0); ofSource != 0 {
			return perhaps
		}
		return matchIf(u16(2)&(1<<unix.RTN_LOCAL) != 0).invertedIf(u32(4)&2 != 0)
	case "pkttype":
		return matchIf(u32(0) == unix.PACKET_HOST).invertedIf(u32(4) != 0)
	}
	return perhaps
}

// listsPort reads struct xt_multiport_v1: a count, 15 ports, and for each whether a range begins with it.
func listsPort(info []byte, port uint16) bool {
	for i := 0; i < min(int(info[1]), 15); i++ {
		first := binary.NativeEndian.Uint16(info[2+2*i:])
		if info[32+i] != 0 {
			i++
		}
		if last := binary.NativeEndian.Uint16(info[2+2*i:]); first <= port && port <= last {
			return true
		}
	}
	return false
}
