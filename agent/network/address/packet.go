package address

import (
	"encoding/binary"
	"net"
	"net/netip"
)

// macAddr is the address of an Ethernet interface.
type macAddr [6]byte

func (h macAddr) String() string { return net.HardwareAddr(h[:]).String() }

// packet is an ARP packet for IPv4 on Ethernet (RFC 826), or its equivalent for IPv6.
type packet struct {
	from           macAddr // the sender's hardware address in the payload, which neighbours cache
	sender, target netip.Addr
}

// isProbe reports whether p is an ARP probe: a request without a sender address.
func (p packet) isProbe() bool { return p.sender.IsUnspecified() }

// isAnnouncement reports whether p is a gratuitous ARP packet.
func (p packet) isAnnouncement() bool { return p.sender == p.target }

const (
	frameLen     = 60 // the shortest frame of Ethernet
	etherTypeARP = 0x0806
	headerLen    = 14
	arpLen       = 28
)

// frame is the packet as a broadcast request.
func (p packet) frame() []byte {
	b := make([]byte, frameLen)
	copy(b, []byte{0xff, 0xff, 0xff, 0xff, 0xff, 0xff})
	copy(b[6:], p.from[:])
	binary.BigEndian.PutUint16(b[12:], etherTypeARP)
	arp := b[headerLen:]
	copy(arp, []byte{0, 1, 8, 0, 6, 4, 0, 1}) // Ethernet, IPv4, their lengths, request
	copy(arp[8:], p.from[:])
	copy(arp[14:], p.sender.AsSlice())
	copy(arp[24:], p.target.AsSlice())
	return b
}

// parse reads a frame; ok is false unless it is a valid ARP packet for IPv4.
func parse(b []byte) (p packet, ok bool) {
	if len(b) < headerLen+arpLen || binary.BigEndian.Uint16(b[12:]) != etherTypeARP {
		return p, false
	}
	arp := b[headerLen:]
	if [6]byte(arp) != [6]byte{0, 1, 8, 0, 6, 4} {
		return p, false
	}
	return packet{
		from: macAddr(arp[8:14]), sender: netip.AddrFrom4([4]byte(arp[14:18])), target: netip.AddrFrom4([4]byte(arp[24:28])),
	}, true
}
