package network

import (
	"bytes"
	"encoding/binary"
	"errors"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/mdlayher/netlink"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
)

const (
	flowNew     = unix.NFNL_SUBSYS_CTNETLINK << 8 // IPCTNL_MSG_CT_NEW
	flowTimeout = 7                               // CTA_TIMEOUT
	confirmed   = 1 << 3                          // IPS_CONFIRMED
)

// fillFlows has a node's kernel keep that many connections more, which an address has begun
// and nobody uses.
func fillFlows(t testing.TB, ns netns.NsHandle, from netip.Addr, count int) {
	t.Helper()
	c, err := netlink.Dial(unix.NETLINK_NETFILTER, &netlink.Config{NetNS: int(ns)})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	t.Cleanup(func() {
		c, err := netlink.Dial(unix.NETLINK_NETFILTER, &netlink.Config{NetNS: int(ns)})
		if err != nil {
			t.Fatal(err)
		}
		defer c.Close()
		all := netlink.Message{Header: netlink.Header{Type: flowDelete, Flags: netlink.Request | netlink.Acknowledge}, Data: []byte{unix.AF_INET, 0, 0, 0}}
		if _, err := c.Execute(all); err != nil { // else the kernel is busy with them during other tests
			t.Error(err)
		}
	})
	raw, err := c.SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	tuple := func(e *netlink.AttributeEncoder, source, destination []byte) error {
		e.Nested(tupleIP, func(e *netlink.AttributeEncoder) error {
			e.Bytes(ipSource, source)
			e.Bytes(ipDestination, destination)
			return nil
		})
		e.Nested(tupleProtocol, func(e *netlink.AttributeEncoder) error {
			e.Uint8(protocolNumber, unix.IPPROTO_UDP)
			e.Bytes(portSource, []byte{0, 9})
			e.Bytes(portDest, []byte{0, 9})
			return nil
		})
		return nil
	}
	var batch []byte
	for i := range count {
		a, b := from.AsSlice(), binary.BigEndian.AppendUint32(nil, 11<<24|uint32(i))
		e := netlink.NewAttributeEncoder()
		e.ByteOrder = binary.BigEndian
		e.Nested(flowOriginal, func(e *netlink.AttributeEncoder) error { return tuple(e, a, b) })
		e.Nested(flowReply, func(e *netlink.AttributeEncoder) error { return tuple(e, b, a) })
		e.Uint32(flowTimeout, 3600)
		e.Uint32(flowStatus, seenReply|assured|confirmed)
		data, err := e.Encode()
		if err != nil {
			t.Fatal(err)
		}
		m, err := (&netlink.Message{Header: netlink.Header{Length: uint32(unix.NLMSG_HDRLEN + 4 + len(data)), Type: flowNew, Flags: netlink.Request | netlink.Create},
			Data: append([]byte{unix.AF_INET, 0, 0, 0}, data...)}).MarshalBinary()
		if err != nil {
			t.Fatal(err)
		}
		if batch = append(batch, m...); len(batch) < 64<<10 && i < count-1 {
			continue
		}
		var failed error
		err = raw.Write(func(fd uintptr) bool {
			failed = unix.Sendto(int(fd), batch, 0, &unix.SockaddrNetlink{Family: unix.AF_NETLINK})
			return !errors.Is(failed, unix.EAGAIN)
		})
		if err := errors.Join(err, failed); err != nil {
			t.Fatal(err)
		}
		batch = batch[:0]
	}
}

// conntrackLimit is how many connections the kernel keeps.
func conntrackLimit(t *testing.T) int {
	t.Helper()
	most, err := readNumber("/proc/sys/net/netfilter/nf_conntrack_max")
	if errors.Is(err, os.ErrNotExist) || most > 1<<19 {
		t.Skip("too many connections to make: ", most, err)
	}
	if err != nil {
		t.Fatal(err)
	}
	return most
}

// greedyPod has one fill the conntrack table. It loses its connections, and does not get
// others at once.
func greedyPod(t *testing.T, p *pair, at string, left int) {
	t.Helper()
	greedy, ip := addPod(t, p.a, "greedy")
	p.sync(t)
	fillFlows(t, p.nsA, ip, left)
	if got, err := talk(t, p.podA, at).ask(); err == nil {
		t.Errorf("there was still room for a connection to %s", got)
	}
	p.sync(t)
	talk(t, p.podA, at).hears(t, at)
	if got, err := talk(t, greedy, at).ask(); err == nil {
		t.Errorf("the greedy pod still gets to %s", got)
	}
	p.a.blockedUntil[ip] = time.Time{} // as if its time were over
	p.sync(t)
	talk(t, greedy, at).hears(t, at)
}

// TestNoRoomForConnections: those that are there go on, new ones get no answer, and the
// log says why and what to do. Names are found all the same.
//
//gate:slow
func TestNoRoomForConnections(t *testing.T) {
	p := newPair(t)
	names := p.answerNames(t)
	var log bytes.Buffer
	p.a.logger = hclog.New(&hclog.LoggerOptions{Output: &log})
	most := conntrackLimit(t)
	at := netip.AddrPortFrom(p.ipB, 999).String()
	echo(t, p.podB, at)
	last := netip.AddrPortFrom(p.ipB, 81).String()
	parrot(t, p.podB, last)
	old := dial(t, p.podA, last)
	goesOn(t, old)
	p.sync(t)
	if log.Len() > 0 {
		t.Errorf("the log says before anything is wrong: %s", log.String())
	}
	client := netip.MustParseAddr("203.0.113.9")
	fillFlows(t, p.nsA, client, most-most/podLimitDivisor-2000)
	greedyPod(t, p, at, most/podLimitDivisor+2001)
	fillFlows(t, p.nsA, netip.MustParseAddr("203.0.113.10"), most/podLimitDivisor+2001)
	p.a.nextScan = time.Time{} // as if it were long ago
	for range 2 {              // it is said once
		p.sync(t)
	}
	if text := log.String(); strings.Count(text, "conntrack table nearly full") != 1 || !strings.Contains(text, "nf_conntrack_max") || !strings.Contains(text, "address="+client.String()+" ") {
		t.Errorf("the log says %q", text)
	}
	goesOn(t, old)
	for who, from := range map[string]netns.NsHandle{"a pod": p.podA, "the node": p.nsA} {
		if got, err := talk(t, from, names).askWithin(patience); err != nil || got != names {
			t.Errorf("%s asks for a name: %q, %v", who, got, err)
		}
	}
	fillFlows(t, p.nsA, netip.MustParseAddr("203.0.113.11"), 1000) // short ones may have ended meanwhile
	err := inNetNS(p.podA, func() error {
		c, err := net.DialTimeout("tcp4", p.atB, 300*time.Millisecond)
		if err == nil {
			err = c.Close()
		}
		return err
	})
	if late, ok := errors.AsType[net.Error](err); !ok || !late.Timeout() {
		t.Errorf("a new connection: %v", err)
	}
}
