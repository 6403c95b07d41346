package address

import (
	"bytes"
	"encoding/binary"
	"net/netip"
	"slices"

	"golang.org/x/sys/unix"
)

// Neighbour discovery (RFC 4861) carries the packets of IPv6:
//
//	announcement  an unsolicited advertisement with the override flag
//	probe         a solicitation with a fixed nonce, or another machine's duplicate address detection
//	reply         a solicited advertisement, which the kernel sends
//
// Our probes do not come from the unspecified address, because the kernel's reply to those looks
// like an announcement. All go to the all-nodes group, so that machines without the address hear them.

const (
	solicitation, advertisement      = 135, 136
	flagSolicited, flagOverride      = 0x40, 0x20
	optionSource, optionTarget       = 1, 2 // hardware addresses
	optionNonce                      = 14
	header6Len, discoveryLen, oneHop = 40, 24, 255
	// maxFrameLen6 has room for the options that are sent here.
	maxFrameLen6 = 128
)

var probeNonce = []byte{optionNonce, 1, 'v', 'i', 'p', 'a', 's', 'k'}

// onlyDiscovery keeps all other IPv6 traffic of the interface out of the socket.
var onlyDiscovery = []unix.SockFilter{
	{Code: unix.BPF_LD | unix.BPF_B | unix.BPF_ABS, K: headerLen + 6},
	{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: unix.IPPROTO_ICMPV6, Jf: 4},
	{Code: unix.BPF_LD | unix.BPF_B | unix.BPF_ABS, K: headerLen + header6Len},
	{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: solicitation, Jt: 1},
	{Code: unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K, K: advertisement, Jf: 1},
	{Code: unix.BPF_RET | unix.BPF_K, K: maxFrameLen6},
	{Code: unix.BPF_RET | unix.BPF_K},
}

// frame6 is the packet for IPv6. own is the machine's own address on the interface.
func (p packet) frame6(own netip.Addr) []byte {
	kind, flags, option, source, nonce := byte(solicitation), byte(0), byte(optionSource), p.sender, []byte(nil)
	switch {
	case p.isAnnouncement():
		kind, flags, option = advertisement, flagOverride, optionTarget
	case p.isProbe():
		source, nonce = own, probeNonce
	}
	message := slices.Concat([]byte{0: kind, 4: flags, 7: 0}, p.target.AsSlice(), nonce, []byte{option, 1}, p.from[:])
	addresses := slices.Concat(source.AsSlice(), netip.IPv6LinkLocalAllNodes().AsSlice())
	sum := uint32(unix.IPPROTO_ICMPV6 + len(message))
	for word := range slices.Chunk(slices.Concat(addresses, message), 2) {
		sum += uint32(binary.BigEndian.Uint16(word))
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	binary.BigEndian.PutUint16(message[2:], ^uint16(sum))
	return slices.Concat([]byte{0x33, 0x33, 0, 0, 0, 1}, p.from[:], binary.BigEndian.AppendUint16(nil, unix.ETH_P_IPV6),
		[]byte{0: 0x60, 5: byte(len(message)), 6: unix.IPPROTO_ICMPV6, 7: oneHop}, addresses, message)
}

// parse6 reads a frame; ok is false unless it is a valid solicitation or advertisement from this network.
func parse6(b []byte) (p packet, ok bool) {
	if len(b) < headerLen+header6Len+discoveryLen || binary.BigEndian.Uint16(b[12:]) != unix.ETH_P_IPV6 {
		return p, false
	}
	header, message := b[headerLen:], b[headerLen+header6Len:]
	if header[6] != unix.IPPROTO_ICMPV6 || header[7] != oneHop || message[0] != solicitation && message[0] != advertisement {
		return p, false
	}
	p = packet{from: macAddr(b[6:12]), sender: netip.AddrFrom16([16]byte(header[8:])), target: netip.AddrFrom16([16]byte(message[8:]))}
	switch {
	case message[0] == advertisement && message[4]&flagSolicited != 0:
		p.sender, p.target = p.target, netip.AddrFrom16([16]byte(header[24:]))
	case message[0] == advertisement:
		p.sender = p.target
	case bytes.HasPrefix(message[discoveryLen:], probeNonce):
		p.sender = netip.IPv6Unspecified()
	}
	return p, true
}
