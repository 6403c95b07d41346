package network

import (
	"encoding/binary"
	"errors"
	"net/netip"
	"slices"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

// A wakeup repeats the gone end's part of the handshake, to which TCP responds with a challenge ACK (RFC 5961,
// section 4). Conntrack checks no sequence number of such a segment, so each node on the way translates it.

// The sizes of a TCP header without and with options, the offsets of its fields, and its flags.
const (
	tcpHeaderSize, maxTCPHeaderSize = 20, 60

	tcpSequenceAt, tcpLengthAt, tcpFlagsAt, tcpWindowAt, tcpChecksumAt = 4, 12, 13, 14, 16

	flagFIN, flagSYN, flagRST, flagPSH, flagACK = 0x01, 0x02, 0x04, 0x08, 0x10
)

// wake sends a wakeup to the surviving end of each connection that conntrack still has.
func (s *stack) wake(connections []halfOpen, certain bool) error {
	fd := -1
	err := s.inNode(func() (err error) {
		const kind = unix.SOCK_RAW | unix.SOCK_CLOEXEC | unix.SOCK_NONBLOCK
		fd, err = unix.Socket(int(s.family.Number()), kind, unix.IPPROTO_RAW)
		return err
	})
	if err != nil {
		return err
	}
	defer unix.Close(fd)
	// Packets that wait for the ARP reply of a dead machine count towards the buffer.
	const bytesPerPacket = 1024
	if err := unix.SetsockoptInt(fd, unix.SOL_SOCKET, unix.SO_SNDBUFFORCE, wakeBatch*bytesPerPacket); err != nil {
		s.logger.Debug("wakeups use the default send buffer", "error", err)
	}
	var failures []error
	err = s.revisit(connections, func(h *halfOpen) {
		// The reset of a closed connection may have been lost. But a server would take its wakeup for a new one.
		if !h.isOpen() && h.gone == clientEnd {
			return
		}
		// A wakeup could disturb a live handshake. A broken one repeats its segments anyway.
		if h.isInHandshake() && !certain {
			return
		}
		_, survivor := h.ends()
		err := unix.Sendto(fd, h.wakeup(), 0, socketAddress(survivor.IP))
		alsoGone := errors.Is(err, unix.EHOSTUNREACH) || errors.Is(err, unix.EPERM) // by its route, or by a rule
		if err != nil && !alsoGone {
			failures = append(failures, err)
		}
	})
	if len(failures) > 0 {
		s.logger.Warn("some connections may be reset only when they next send",
			"connections", len(failures), "error", failures[0])
	}
	return err
}

// visitOpenFlows visits the TCP connections on which an end may wait. If only is valid, it may skip those without an
// end at that address. visit must not keep the pointer.
func (s *stack) visitOpenFlows(only netip.Addr, visit func(*flow)) error {
	c, err := netlink.Dial(unix.NETLINK_NETFILTER, &netlink.Config{NetNS: s.nodeFD()})
	if err != nil {
		return err
	}
	defer c.Close()
	var f flow
	parse := func(data []byte) {
		var ok bool
		if f, ok = parseFlow(data); ok && f.isOpen() {
			visit(&f)
		}
	}
	if !only.Is4() { // see filterFrom
		return listFlows(c, s.family.Number(), nil, parse)
	}
	for _, side := range flowSides {
		if err := listFlows(c, s.family.Number(), filterFrom(only, side.tuple, side.flags), parse); err != nil {
			return err
		}
	}
	return nil
}

// revisit visits those of the connections that conntrack still has, in their current state.
func (m *Manager) revisit(connections []halfOpen, visit func(*halfOpen)) error {
	c, err := netlink.Dial(unix.NETLINK_NETFILTER, &netlink.Config{NetNS: m.nodeFD()})
	if err != nil {
		return err
	}
	defer c.Close()
	for i := range connections {
		current, found, err := connections[i].reread(c)
		if err != nil {
			return err
		}
		if found {
			visit(&halfOpen{current, connections[i].gone})
		}
	}
	return nil
}

// wakeup returns the packet as the gone end would send it, before NAT.
func (h *halfOpen) wakeup() []byte {
	switch {
	case h.gone == clientEnd:
		return bareSegment(h.client, service.TargetAt(h.front.IP, h.front.Port), flagSYN)
	case h.isConnecting(): // the client takes it for a simultaneous open, and sends a SYN-ACK
		return bareSegment(h.target, h.replyTo, flagSYN)
	}
	return bareSegment(h.target, h.replyTo, flagSYN|flagACK)
}

func socketAddress(ip netip.Addr) unix.Sockaddr {
	if ip.Is4() {
		return &unix.SockaddrInet4{Addr: ip.As4()}
	}
	return &unix.SockaddrInet6{Addr: ip.As16()}
}

// bareSegment builds an IP packet with a TCP header that has only ports, flags and a window. Conntrack
// remembers the window, and shortens the timeout of an entry whose last window is zero.
func bareSegment(from, to service.Target, flags byte) []byte {
	return tcpPacket(from, to, [tcpHeaderSize]byte{tcpFlagsAt: flags, tcpWindowAt: 1})
}

// tcpPacket completes a TCP header, and puts an IP header before it. For IPv4, the kernel fills in that header's
// length and checksum.
func tcpPacket(from, to service.Target, tcpHeader [tcpHeaderSize]byte) []byte {
	const hops = 64
	header := []byte{0: 0x45, 8: hops, 9: unix.IPPROTO_TCP, 11: 0}
	if nft.IPv6.Has(from.IP) {
		header = []byte{0: 0x60, 5: tcpHeaderSize, 6: unix.IPPROTO_TCP, 7: hops}
	}
	p := slices.Concat(header, from.IP.AsSlice(), to.IP.AsSlice(), tcpHeader[:])
	tcp := p[len(p)-tcpHeaderSize:]
	binary.BigEndian.PutUint16(tcp[sourcePortAt:], from.Port)
	binary.BigEndian.PutUint16(tcp[destinationPortAt:], to.Port)
	tcp[tcpLengthAt] = tcpHeaderSize / 4 << 4
	sum := uint32(unix.IPPROTO_TCP + len(tcp))
	for word := range slices.Chunk(p[len(header):], 2) {
		sum += uint32(binary.BigEndian.Uint16(word))
	}
	for sum > 0xffff {
		sum = sum>>16 + sum&0xffff
	}
	binary.BigEndian.PutUint16(tcp[tcpChecksumAt:], ^uint16(sum))
	return p
}
