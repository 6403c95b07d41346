package tcpsockets

import (
	"encoding/binary"
	"errors"
	"os"
	"strings"

	"github.com/mdlayher/netlink"
	"golang.org/x/sys/unix"
)

// A Multipath TCP socket, as Go's listeners are, keeps what does not fit the peer's window in a queue of its own. Its
// subflows in /proc/net/tcp show none of that. See sock_diag(7), and struct mptcp_info in linux/mptcp.h.
const (
	diagRequestSize, diagMessageSize = 56, 72 // inet_diag_req_v2 and inet_diag_msg
	diagInfo, diagProtocol           = 2, 3   // INET_DIAG_INFO and INET_DIAG_REQ_PROTOCOL
	writeSequenceAt, unackedAt       = 16, 24 // mptcpi_write_seq and mptcpi_snd_una
)

// unsentByMPTCP adds up those queues in the thread's network namespace.
func unsentByMPTCP() (total int64, err error) {
	if used, err := hasMPTCPSockets(); err != nil || !used {
		return 0, err
	}
	c, err := netlink.Dial(unix.NETLINK_SOCK_DIAG, nil)
	if err != nil {
		return 0, err
	}
	defer c.Close()
	for _, family := range []byte{unix.AF_INET, unix.AF_INET6} {
		sockets, err := listMPTCP(c, family)
		if errors.Is(err, unix.ENOENT) {
			return total, nil // the kernel lacks mptcp_diag
		}
		if err != nil {
			return 0, err
		}
		for _, socket := range sockets {
			total += queueOfMPTCP(socket.Data)
		}
	}
	return total, nil
}

// hasMPTCPSockets spares most pods the listing, for which the kernel may have to load a module.
func hasMPTCPSockets() (bool, error) {
	table, err := os.ReadFile("/proc/thread-self/net/protocols")
	for line := range strings.Lines(string(table)) {
		if fields := strings.Fields(line); len(fields) > 2 && strings.HasPrefix(fields[0], "MPTCP") && fields[2] != "0" {
			return true, nil
		}
	}
	return false, err
}

func listMPTCP(c *netlink.Conn, family byte) ([]netlink.Message, error) {
	request := make([]byte, diagRequestSize)
	request[0] = family
	request[2] = 1 << (diagInfo - 1)
	binary.NativeEndian.PutUint32(request[4:], ^uint32(1<<unix.BPF_TCP_LISTEN|1<<unix.BPF_TCP_CLOSE)) // the states
	e := netlink.NewAttributeEncoder()
	e.Uint32(diagProtocol, unix.IPPROTO_MPTCP)
	protocol, err := e.Encode()
	if err != nil {
		return nil, err
	}
	header := netlink.Header{Type: unix.SOCK_DIAG_BY_FAMILY, Flags: netlink.Request | netlink.Dump}
	return c.Execute(netlink.Message{Header: header, Data: append(request, protocol...)})
}

// queueOfMPTCP reads one socket of the listing. The end of the data takes one number, and does not count.
func queueOfMPTCP(message []byte) int64 {
	attributes, _ := netlink.UnmarshalAttributes(message[min(len(message), diagMessageSize):]) // then there are none
	for _, a := range attributes {
		if a.Type != diagInfo || len(a.Data) < unackedAt+8 {
			continue
		}
		queued := int64(binary.NativeEndian.Uint64(a.Data[writeSequenceAt:]) - binary.NativeEndian.Uint64(a.Data[unackedAt:]))
		if queued > 1 {
			return queued
		}
	}
	return 0
}
