package network

import (
	"encoding/binary"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"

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

	flowOriginal, flowReply, flowStatus, flowProtocolInfo, flowID, flowFilter = 1, 2, 3, 4, 12, 25

	infoTCP, infoTCPState  = 1, 1
	tcpSYNSent, tcpLastACK = 1, 6 // the states of an established connection are between them
	tcpSYNReceived         = 2
	tcpSimultaneousOpen    = 9

	tupleIP, tupleProtocol                = 1, 2
	ipSource, ipDestination               = 1, 2
	ip6Source, ip6Destination             = 3, 4
	protocolNumber, portSource, portDest  = 1, 2, 3
	filterOriginal, filterReply           = 1, 2
	bySource                              = 1 << 0
	byDestination, byProtocol, byDestPort = 1 << 1, 1 << 3, 1 << 5

	seenReply = 1 << 1
	assured   = 1 << 2 // never evicted for a new entry
)

// maxFilteredDumps is up to how many frontends get a filtered dump each. For more, the whole table is
// dumped once.
const maxFilteredDumps = 16

// deleteStaleFlows deletes the conntrack entries whose backend has left the plan, so that their next
// packet is balanced again. Without frontends it checks all entries. old is the previous plan, or nil.
//
// Invariant: it deletes only UDP entries and those that have seen no reply. So an established TCP
// connection to a terminating pod can finish.
func (s *stack) deleteStaleFlows(old, plan *service.Plan, fronts []service.Front) error {
	c, err := netlink.Dial(unix.NETLINK_NETFILTER, &netlink.Config{NetNS: s.nodeFD()})
	if err != nil {
		return fmt.Errorf("open conntrack: %w", err)
	}
	defer c.Close()
	var stale []netlink.Message
	isStale := func(f *flow) bool {
		if plan.Has(f.front) {
			return plan.Strays(f.front, f.target)
		}
		return old.Has(f.front) || s.routed.Contains(f.front.IP) // it was a frontend
	}
	visit := func(data []byte) {
		if f, ok := parseFlow(data); ok && (f.front.Protocol == unix.IPPROTO_UDP || !f.replied) && isStale(&f) {
			stale = append(stale, f.deletion())
		}
	}
	if len(fronts) == 0 || len(fronts) > maxFilteredDumps {
		err = listFlows(c, s.family.Number(), nil, visit)
	}
	for i := range fronts {
		if err == nil && len(fronts) <= maxFilteredDumps {
			err = listFlows(c, s.family.Number(), filterFor(fronts[i]), visit)
		}
	}
	if err != nil {
		return fmt.Errorf("list conntrack entries: %w", err)
	}
	return deleteFlows(c, stale)
}

func (f *flow) deletion() netlink.Message {
	return netlink.Message{Header: netlink.Header{Type: flowDelete, Flags: netlink.Request | netlink.Acknowledge}, Data: f.deleteKey}
}

// deleteBatchSize is how many entries one system call deletes. There can be hundreds of thousands.
const deleteBatchSize = 256

func deleteFlows(c *netlink.Conn, deletions []netlink.Message) error {
	for batch := range slices.Chunk(deletions, deleteBatchSize) {
		if err := deleteFlowBatch(c, batch); err != nil {
			return fmt.Errorf("delete conntrack entries: %w", err)
		}
	}
	return nil
}

func deleteFlowBatch(c *netlink.Conn, deletions []netlink.Message) error {
	var batch []byte
	last := uint32(len(deletions) - 1)
	for i, d := range deletions {
		d.Header.Length, d.Header.Sequence = uint32(unix.NLMSG_HDRLEN+len(d.Data)), uint32(i)
		if uint32(i) != last {
			d.Header.Flags = netlink.Request // it gets a reply only if it fails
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
		if err := netlinkError(data); err != nil && !errors.Is(err, unix.ENOENT) && first == nil { // ENOENT: it ended by itself
			first = err
		}
		return sequence == last, nil
	})
	return errors.Join(err, first)
}

// filterFor has the kernel list the connections to one frontend. For IPv6 they are all those to its
// port; see filterFrom.
func filterFor(f service.Front) []byte {
	by := uint32(byProtocol | byDestPort)
	e := netlink.NewAttributeEncoder()
	e.Nested(flowOriginal, func(e *netlink.AttributeEncoder) error {
		if f.IP.Is4() {
			by |= byDestination
			e.Nested(tupleIP, func(e *netlink.AttributeEncoder) error {
				e.Bytes(ipDestination, f.IP.AsSlice())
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

// listFlows visits each conntrack entry. It streams the dump, which can have hundreds of thousands.
func listFlows(c *netlink.Conn, family uint8, filter []byte, visit func([]byte)) error {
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
			return true, netlinkError(data)
		}
		if len(data) > 4 {
			visit(data[4:])
		}
		return false, nil
	})
}

type receiveBuffer [64 << 10]byte

var receiveBuffers = sync.Pool{New: func() any { return new(receiveBuffer) }}

// receive visits netlink messages until visit reports that it is done. visit must not keep their data.
func receive(c *netlink.Conn, visit func(kind uint16, sequence uint32, data []byte) (done bool, err error)) error {
	raw, err := c.SyscallConn()
	if err != nil {
		return err
	}
	buffer := receiveBuffers.Get().(*receiveBuffer)
	defer receiveBuffers.Put(buffer)
	for {
		var n int
		var failed error
		err := raw.Read(func(fd uintptr) bool {
			n, _, failed = unix.Recvfrom(int(fd), buffer[:], 0)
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
			done, err := visit(binary.NativeEndian.Uint16(rest[4:]), binary.NativeEndian.Uint32(rest[8:]), rest[unix.NLMSG_HDRLEN:size])
			if done || err != nil {
				return err
			}
			rest = rest[min((size+3)&^3, len(rest)):]
		}
	}
}

// netlinkError decodes an NLMSG_ERROR message. It returns nil for an acknowledgement.
func netlinkError(data []byte) error {
	if len(data) < 4 {
		return errors.New("truncated netlink response")
	}
	if code := -int32(binary.NativeEndian.Uint32(data)); code != 0 {
		return unix.Errno(code)
	}
	return nil
}

// flow is a conntrack entry.
type flow struct {
	client    service.Target
	front     service.Front  // the original destination
	target    service.Target // the source of replies
	replyTo   service.Target // their destination, which is the client after SNAT
	replied   bool
	id        uint32 // as nftables loads it
	tcpState  uint8  // 0 for other protocols
	deleteKey []byte // the payload of a request to read or delete it
}

// isConnecting reports whether it is a TCP connection whose client waits for the SYN-ACK.
func (f *flow) isConnecting() bool {
	return f.tcpState == tcpSYNSent || f.tcpState == tcpSimultaneousOpen
}

// isInHandshake reports whether it is a TCP connection that is not established yet.
func (f *flow) isInHandshake() bool { return f.isConnecting() || f.tcpState == tcpSYNReceived }

// isOpen reports whether it is a TCP connection on which an end may wait.
func (f *flow) isOpen() bool {
	return f.isConnecting() || f.tcpState > tcpSYNSent && f.tcpState <= tcpLastACK
}

// reread returns the entry as it is now. Another connection with the same addresses and ports does not count.
func (f *flow) reread(c *netlink.Conn) (current flow, found bool, err error) {
	_, err = c.Send(netlink.Message{Header: netlink.Header{Type: flowGet, Flags: netlink.Request}, Data: f.deleteKey})
	if err != nil {
		return current, false, err
	}
	err = receive(c, func(kind uint16, _ uint32, data []byte) (done bool, err error) {
		if kind == unix.NLMSG_ERROR || len(data) < 4 {
			return true, netlinkError(data)
		}
		current, found = parseFlow(data[4:])
		return true, nil
	})
	if errors.Is(err, unix.ENOENT) {
		return current, false, nil
	}
	return current, found && current.id == f.id, err
}

func parseFlow(data []byte) (f flow, ok bool) {
	f.deleteKey = make([]byte, 4) // struct nfgenmsg
	attributes(data, func(kind uint16, value, whole []byte) {
		switch kind {
		case flowOriginal:
			t := parseTuple(value)
			f.client, f.front = t.source, service.FrontAt(t.destination.IP, t.protocol, t.destination.Port)
			f.deleteKey[0] = nft.FamilyOf(t.source.IP).Number()
			f.deleteKey = append(f.deleteKey, whole...)
			ok = true
		case flowID:
			f.deleteKey = append(f.deleteKey, whole...)
			if len(value) == 4 {
				f.id = binary.NativeEndian.Uint32(value)
			}
		case flowProtocolInfo:
			f.tcpState = parseTCPState(value)
		case flowReply:
			t := parseTuple(value)
			f.target, f.replyTo = t.source, t.destination
		case flowStatus:
			f.replied = len(value) == 4 && binary.BigEndian.Uint32(value)&seenReply != 0
		}
	})
	return f, ok
}

func parseTCPState(data []byte) (state uint8) {
	attributes(data, func(kind uint16, value, _ []byte) {
		attributes(value, func(inner uint16, value, _ []byte) {
			if kind == infoTCP && inner == infoTCPState && len(value) == 1 {
				state = value[0]
			}
		})
	})
	return state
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
				t.source.IP = ip
			case kind == tupleIP && (inner == ipDestination || inner == ip6Destination):
				t.destination.IP = ip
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

// attributes visits a list of netlink attributes. whole includes the attribute's header.
func attributes(data []byte, visit func(kind uint16, value, whole []byte)) {
	for len(data) >= 4 {
		size := int(binary.NativeEndian.Uint16(data))
		if size < 4 || size > len(data) {
			return
		}
		padded := min((size+3)&^3, len(data))
		visit(binary.NativeEndian.Uint16(data[2:])&0x3fff, data[4:size], data[:padded])
		data = data[padded:]
	}
}
