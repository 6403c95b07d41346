package network

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

// What golang.org/x/sys/unix does not name of connection tracking; see
// linux/netfilter/nfnetlink_conntrack.h.
const (
	flowGet    = unix.NFNL_SUBSYS_CTNETLINK<<8 | 1
	flowDelete = unix.NFNL_SUBSYS_CTNETLINK<<8 | 2

	flowOriginal, flowReply, flowStatus, flowID, flowFilter = 1, 2, 3, 12, 25

	tupleIP, tupleProtocol                = 1, 2
	ipSource, ipDestination               = 1, 2
	ip6Source, ip6Destination             = 3, 4
	protocolNumber, portSource, portDest  = 1, 2, 3
	filterOriginal, filterReply           = 1, 2
	bySource                              = 1 << 0
	byDestination, byProtocol, byDestPort = 1 << 1, 1 << 3, 1 << 5

	seenReply = 1 << 1
	assured   = 1 << 2 // never dropped for another one
)

// frontsEach is how many fronts are looked for one by one. For more of them all
// connections are looked at once.
const frontsEach = 16

// moveFlows forgets connections that the plan leads elsewhere now: those of UDP,
// and others that nobody has answered yet. Their next packet begins anew. Without
// fronts all are looked at. old is the plan before, if there was one.
func (s *stack) moveFlows(old, plan *service.Plan, fronts []service.Front) error {
	c, err := netlink.Dial(unix.NETLINK_NETFILTER, &netlink.Config{NetNS: s.nodeFD()})
	if err != nil {
		return fmt.Errorf("open conntrack: %w", err)
	}
	defer c.Close()
	var stray []netlink.Message
	strays := func(f *flow) bool {
		if plan.Has(f.front) {
			return plan.Strays(f.front, f.target)
		}
		return old.Has(f.front) || s.routed.Contains(f.front.Addr()) // it was a front
	}
	look := func(data []byte) {
		if f, ok := parseFlow(data); ok && (f.front.Protocol == unix.IPPROTO_UDP || !f.answered) && strays(&f) {
			stray = append(stray, f.deletion())
		}
	}
	if len(fronts) == 0 || len(fronts) > frontsEach {
		err = listFlows(c, s.family.Number(), nil, look)
	}
	for i := range fronts {
		if err == nil && len(fronts) <= frontsEach {
			err = listFlows(c, s.family.Number(), filterFor(fronts[i]), look)
		}
	}
	if err != nil {
		return fmt.Errorf("list conntrack entries: %w", err)
	}
	return forget(c, stray)
}

func (f *flow) deletion() netlink.Message {
	return netlink.Message{Header: netlink.Header{Type: flowDelete, Flags: netlink.Request | netlink.Acknowledge}, Data: f.name}
}

// forgetAtOnce is how many connections are forgotten with one message: there can be hundreds of
// thousands.
const forgetAtOnce = 256

func forget(c *netlink.Conn, deletions []netlink.Message) error {
	for some := range slices.Chunk(deletions, forgetAtOnce) {
		if err := forgetSome(c, some); err != nil {
			return fmt.Errorf("delete conntrack entries: %w", err)
		}
	}
	return nil
}

func forgetSome(c *netlink.Conn, deletions []netlink.Message) error {
	var batch []byte
	last := uint32(len(deletions) - 1)
	for i, d := range deletions {
		d.Header.Length, d.Header.Sequence = uint32(unix.NLMSG_HDRLEN+len(d.Data)), uint32(i)
		if uint32(i) != last {
			d.Header.Flags = netlink.Request // which is answered only if it fails
		}
		m, err := d.MarshalBinary()
		if err != nil {
			return err
		}
		batch = append(batch, m...)
	}
	raw, err := c.SyscallConn()
	if err != nil {
		return err
	}
	var failed error
	err = raw.Write(func(fd uintptr) bool {
		failed = unix.Sendto(int(fd), batch, 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK})
		return !errors.Is(failed, unix.EAGAIN)
	})
	if err := errors.Join(err, failed); err != nil {
		return err
	}
	var first error
	err = receive(c, func(kind uint16, sequence uint32, data []byte) (done bool, err error) {
		if kind != unix.NLMSG_ERROR {
			return false, nil
		}
		if err := refusal(data); err != nil && !errors.Is(err, unix.ENOENT) && first == nil { // ENOENT: it ended by itself
			first = err
		}
		return sequence == last, nil
	})
	return errors.Join(err, first)
}

// forgetFlows ends what the kernel lets pass to and from an address: a new pod does not
// inherit the connections of the one that had it before.
func (m *Manager) forgetFlows(ip netip.Addr) error {
	c, err := netlink.Dial(unix.NETLINK_NETFILTER, &netlink.Config{NetNS: m.nodeFD()})
	if errors.Is(err, unix.EPROTONOSUPPORT) {
		return nil // a kernel without netfilter keeps none
	}
	if err != nil {
		return fmt.Errorf("open conntrack: %w", err)
	}
	defer c.Close()
	var old []netlink.Message
	for _, side := range []struct{ tuple, flags uint16 }{{flowOriginal, filterOriginal}, {flowReply, filterReply}} {
		err := listFlows(c, nft.FamilyOf(ip).Number(), filterFrom(ip, side.tuple, side.flags), func(data []byte) {
			if f, ok := parseFlow(data); ok && (f.client.Addr() == ip || f.target.Addr() == ip) {
				old = append(old, f.deletion())
			}
		})
		if err != nil {
			return fmt.Errorf("list conntrack entries: %w", err)
		}
		if ip.Is6() {
			break // all were listed
		}
	}
	return forget(c, old)
}

// filterFrom has the kernel list the connections in which one side is this address. Its
// filter inverts the comparison of IPv6 addresses, so callers have to compare those themselves.
func filterFrom(ip netip.Addr, side, flags uint16) []byte {
	if ip.Is6() {
		return nil
	}
	e := netlink.NewAttributeEncoder()
	e.Nested(side, func(e *netlink.AttributeEncoder) error {
		e.Nested(tupleIP, func(e *netlink.AttributeEncoder) error {
			e.Bytes(ipSource, ip.AsSlice())
			return nil
		})
		return nil
	})
	e.Nested(flowFilter, func(e *netlink.AttributeEncoder) error {
		e.Uint32(flags, bySource)
		return nil
	})
	data, _ := e.Encode() // it only fails by what the functions above return
	return data
}

// filterFor has the kernel list the connections to one front. For IPv6 they are all those to its
// port; see filterFrom.
func filterFor(f service.Front) []byte {
	by := uint32(byProtocol | byDestPort)
	e := netlink.NewAttributeEncoder()
	e.Nested(flowOriginal, func(e *netlink.AttributeEncoder) error {
		if f.Addr().Is4() {
			by |= byDestination
			e.Nested(tupleIP, func(e *netlink.AttributeEncoder) error {
				e.Bytes(ipDestination, f.IP[:])
				return nil
			})
		}
		e.Nested(tupleProtocol, func(e *netlink.AttributeEncoder) error {
			e.Uint8(protocolNumber, f.Protocol)
			e.Bytes(portDest, binary.BigEndian.AppendUint16(nil, f.Port))
			return nil
		})
		return nil
	})
	e.Nested(flowFilter, func(e *netlink.AttributeEncoder) error {
		e.Uint32(filterOriginal, by)
		return nil
	})
	data, _ := e.Encode() // it only fails by what the functions above return
	return data
}

// listFlows shows each connection to look. There can be hundreds of thousands:
// they are read in pieces.
func listFlows(c *netlink.Conn, family uint8, filter []byte, look func([]byte)) error {
	_, err := c.Send(netlink.Message{
		Header: netlink.Header{Type: flowGet, Flags: netlink.Request | netlink.Dump},
		Data:   append([]byte{family, 0, 0, 0}, filter...),
	})
	if err != nil {
		return err
	}
	return receive(c, func(kind uint16, _ uint32, data []byte) (done bool, err error) {
		switch kind {
		case unix.NLMSG_DONE:
			return true, nil
		case unix.NLMSG_ERROR:
			return true, refusal(data)
		}
		if len(data) > 4 {
			look(data[4:])
		}
		return false, nil
	})
}

// receive shows what the kernel answers to look, until that is done.
func receive(c *netlink.Conn, look func(kind uint16, sequence uint32, data []byte) (done bool, err error)) error {
	raw, err := c.SyscallConn()
	if err != nil {
		return err
	}
	buffer := make([]byte, 64<<10)
	for {
		var n int
		var failed error
		err := raw.Read(func(fd uintptr) bool {
			n, _, failed = unix.Recvfrom(int(fd), buffer, 0)
			return !errors.Is(failed, unix.EAGAIN)
		})
		if err := errors.Join(err, failed); err != nil {
			return err
		}
		for rest := buffer[:n]; len(rest) >= unix.NLMSG_HDRLEN; {
			size := int(binary.NativeEndian.Uint32(rest))
			if size < unix.NLMSG_HDRLEN || size > len(rest) {
				return errors.New("truncated netlink message")
			}
			done, err := look(binary.NativeEndian.Uint16(rest[4:]), binary.NativeEndian.Uint32(rest[8:]), rest[unix.NLMSG_HDRLEN:size])
			if done || err != nil {
				return err
			}
			rest = rest[min((size+3)&^3, len(rest)):]
		}
	}
}

// refusal is the error that a message of that kind holds, nil if it says that all is well.
func refusal(data []byte) error {
	if len(data) < 4 {
		return errors.New("truncated netlink response")
	}
	if code := -int32(binary.NativeEndian.Uint32(data)); code != 0 {
		return unix.Errno(code)
	}
	return nil
}

// flow is a connection as the kernel keeps it.
type flow struct {
	client   service.Target
	front    service.Front  // where the client sends to
	target   service.Target // who answers
	answered bool
	name     []byte // what a message to delete it says
}

func parseFlow(data []byte) (f flow, ok bool) {
	f.name = make([]byte, 4) // struct nfgenmsg
	attributes(data, func(kind uint16, value, whole []byte) {
		switch kind {
		case flowOriginal:
			t := parseTuple(value)
			f.client, f.front = t.source, service.FrontAt(t.destination.Addr(), t.protocol, t.destination.Port)
			f.name[0] = nft.FamilyOf(t.source.Addr()).Number()
			f.name = append(f.name, whole...)
			ok = true
		case flowID:
			f.name = append(f.name, whole...)
		case flowReply:
			f.target = parseTuple(value).source
		case flowStatus:
			f.answered = len(value) == 4 && binary.BigEndian.Uint32(value)&seenReply != 0
		}
	})
	return f, ok
}

// tuple is one direction of a connection.
type tuple struct {
	source, destination service.Target
	protocol            uint8
}

func parseTuple(data []byte) (t tuple) {
	attributes(data, func(kind uint16, value, _ []byte) {
		attributes(value, func(inner uint16, value, _ []byte) {
			ip, _ := netip.AddrFromSlice(value)
			switch {
			case kind == tupleIP && (inner == ipSource || inner == ip6Source):
				t.source.IP, t.source.IP6 = service.Split(ip)
			case kind == tupleIP && (inner == ipDestination || inner == ip6Destination):
				t.destination.IP, t.destination.IP6 = service.Split(ip)
			case kind == tupleProtocol && inner == portSource && len(value) == 2:
				t.source.Port = binary.BigEndian.Uint16(value)
			case kind == tupleProtocol && inner == portDest && len(value) == 2:
				t.destination.Port = binary.BigEndian.Uint16(value)
			case kind == tupleProtocol && inner == protocolNumber && len(value) == 1:
				t.protocol = value[0]
			}
		})
	})
	return t
}

// attributes walks through what a message holds. whole has the header, too.
func attributes(data []byte, look func(kind uint16, value, whole []byte)) {
	for len(data) >= 4 {
		size := int(binary.NativeEndian.Uint16(data))
		if size < 4 || size > len(data) {
			return
		}
		padded := min((size+3)&^3, len(data))
		look(binary.NativeEndian.Uint16(data[2:])&0x3fff, data[4:size], data[:padded])
		data = data[padded:]
	}
}
