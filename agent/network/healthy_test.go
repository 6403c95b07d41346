package network

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/nft"
	"github.com/shepherd-project/shepherd/agent/network/service"
)

// These are the controls of reset_test.go: connections that no reset may hurt.

// shortSeconds replaces the timeouts that conntrack gives to an entry that it doubts.
const shortSeconds = 2

// shortenTimeouts makes a trace in a conntrack entry end that entry within shortSeconds.
func (l *resetLab) shortenTimeouts(t *testing.T) {
	for _, ns := range []netns.NsHandle{l.nsA, l.nsB} {
		for _, name := range []string{"max_retrans", "unacknowledged", "close", "fin_wait", "last_ack", "time_wait"} {
			check(t, inNetNS(ns, func() error {
				return writeSysctl("/proc/sys/net/netfilter/nf_conntrack_tcp_timeout_"+name, strconv.Itoa(shortSeconds))
			}))
		}
	}
}

// finishWakeups sends the remaining rounds of both nodes, as fast as sockets respond to them.
func (l *resetLab) finishWakeups(t *testing.T) {
	for {
		unfinished := false
		for _, e := range slices.Concat(l.a.stackOf(l.ipA).resets.evidence, l.b.stackOf(l.ipB).resets.evidence) {
			e.due, unfinished = time.Now(), unfinished || e.rounds < wakeRounds
		}
		if !unfinished {
			return
		}
		<-time.After(wakePause)
		l.sync(t)
	}
}

// stayIdle outlasts the wakeups, and then the timeouts of shortenTimeouts.
func (l *resetLab) stayIdle(t *testing.T) {
	l.finishWakeups(t)
	<-time.After(shortSeconds*time.Second + wakePause)
}

// entries lists the open connections in the conntrack of both nodes.
func (l *resetLab) entries(t *testing.T) (list []string) {
	for _, s := range []*stack{l.a.stackOf(l.ipA), l.b.stackOf(l.ipB)} {
		check(t, s.visitOpenFlows(netip.Addr{}, func(f *flow) {
			if f.target.Port == 5432 {
				list = append(list, fmt.Sprint(s.cfg.NodeName, ": ", f.client.IP, " to ", f.front.IP, ", ID ", f.id))
			}
		}))
	}
	return list
}

//gate:slow it stays idle for seconds
func TestFailuresThatOneNodeNoticesLeaveNoTrace(t *testing.T) {
	for _, side := range []string{"the clients' node", "the servers' node"} {
		t.Run(side, func(t *testing.T) {
			t.Parallel()
			inBothFamilies(t, func(t *testing.T, l *resetLab) {
				observer := l.a
				if side == "the servers' node" {
					observer = l.b
				}
				l.shortenTimeouts(t)
				all := l.connectAll(t, l.podB, l.ipB.String())
				for who, s := range l.connectAll(t, l.nsB, l.nodeB) {
					all[who+" to the host's network"] = s
				}
				halfClosed := all["pod a by the cluster IP to the host's network"]
				delete(all, "pod a by the cluster IP to the host's network")
				check(t, halfClosed.client.CloseWrite())
				before := l.entries(t)

				for i := range 3 {
					tell(t, observer, func(r *NodeRoute) { r.Silent = true })
					tell(t, observer, func(r *NodeRoute) { r.Silent, r.Epoch = false, strconv.Itoa(i) })
					<-time.After(wakePause)
				}
				l.stayIdle(t)

				after := l.entries(t)
				for _, entry := range before {
					if !slices.Contains(after, entry) {
						t.Errorf("conntrack has lost the entry on %s", entry)
					}
				}
				if t.Failed() {
					return
				}
				for who, s := range all {
					s.wantAlive(t, who)
				}
				check(t, halfClosed.server.Close())
				wantEnd(t, "the half-closed client", halfClosed.client, io.EOF)
				l.sync(t)
				if observer.stackOf(l.ipA).resets.keepalives {
					t.Error("the rules for keepalives outlast the evidence")
				}
			})
		})
	}
}

func wantEnd(t *testing.T, who string, c net.Conn, want error) {
	t.Helper()
	check(t, c.SetReadDeadline(time.Now().Add(patience)))
	if _, err := c.Read(make([]byte, 1)); !errors.Is(err, want) {
		t.Errorf("%s reads %v, want %v", who, err, want)
	}
}

// The kernel runs the rules of a keepalive on segments that a raw socket sends and receives.
func TestKeepaliveLowersOnlyEmptySegments(t *testing.T) {
	_, ns := newNode(t, "a")
	r := rules{family: nft.IPv4}
	lowerEmpty := slices.Concat(r.isOnlyHeader(tcpHeaderSize), goTo("lower"))
	writer := nft.NewWriter("keepalives", int(ns))
	_, err := writer.Sync(&nft.Table{Chains: []nft.Chain{
		{Name: "lower", Rules: decrementSequence()},
		{Name: "out", Hook: &nft.Hook{Type: "filter", Number: unix.NF_INET_POST_ROUTING}, Rules: []nft.Rule{lowerEmpty}},
	}})
	check(t, err)
	t.Cleanup(func() { check(t, writer.Remove()) })
	fd := -1
	check(t, inNetNS(ns, func() (err error) {
		fd, err = unix.Socket(unix.AF_INET, unix.SOCK_RAW|unix.SOCK_CLOEXEC, unix.IPPROTO_TCP)
		return err
	}))
	defer unix.Close(fd)
	check(t, unix.SetsockoptInt(fd, unix.SOL_IP, unix.IP_HDRINCL, 1))

	packet := func(sequence uint32, data string) []byte {
		header := [tcpHeaderSize]byte{tcpFlagsAt: flagRST} // gets no response
		binary.BigEndian.PutUint32(header[tcpSequenceAt:], sequence)
		return append(tcpPacket(service.TargetAt(localhost, 1), service.TargetAt(localhost, 2), header), data...)
	}
	arrives := func(sent, want []byte) {
		t.Helper()
		check(t, unix.Sendto(fd, sent, 0, socketAddress(localhost)))
		got := make([]byte, 100)
		n, err := unix.Read(fd, got)
		check(t, err)
		if at := r.ipHeaderSize(); !bytes.Equal(got[at:n], want[at:]) {
			t.Errorf("%x arrives as %x, want %x", sent[at:], got[at:n], want[at:])
		}
	}
	for shift := range 33 {
		for _, sequence := range []uint32{1 << shift, 0xdeadbeef << shift} {
			arrives(packet(sequence, ""), packet(sequence-1, ""))
			arrives(packet(sequence, "data"), packet(sequence, "data"))
		}
	}
}

// An outside database has one route for all pods, through node a. So node a sees only one direction of the
// connections of node b.
//
//gate:slow it stays idle for seconds
func TestAsymmetricRoute(t *testing.T) {
	inBothFamilies(t, func(t *testing.T, l *resetLab) {
		database, link, nextHop := "203.0.113.9", "100.64.0.%d/24", "100.64.0.2"
		if l.ipB.Is6() {
			database, link, nextHop = "2001:db8:1::2", "2001:db8:2::%d/64", "2001:db8:2::2"
		}
		wire(t, "shortcut", l.nsB, l.street, link)
		exempt := []netip.Prefix{netip.PrefixFrom(ipOf(database), l.ipB.BitLen())}
		l.a.cfg.MasqueradeExempt, l.b.cfg.MasqueradeExempt = exempt, exempt
		for _, ns := range []netns.NsHandle{l.nsA, l.nsB, l.street} {
			shell(t, ns, `for f in /proc/sys/net/ipv4/conf/*/rp_filter; do echo 0 >$f; done`)
		}
		l.shortenTimeouts(t)
		at, front := net.JoinHostPort(database, "5432"), net.JoinHostPort(l.clusterIP, "80")
		connect := listenAt(t, l.street, at)
		l.set(dbService(), map[string]string{at: ""})

		all := map[string]socketPair{}
		connectBoth := func(way string) {
			check(t, l.a.SyncRoutes(t.Context(), l.a.nodes), l.b.SyncRoutes(t.Context(), l.b.nodes))
			l.sync(t)
			all[way+", directly"], all[way+", by the Service"] = connect(l.podB, at), connect(l.podB, front)
		}
		shell(t, l.nsB, fmt.Sprintf("ip route add %s via %s", exempt[0], nextHop))
		connectBoth("replies through node a")
		all["a pod of node a"] = connect(l.podA, front)
		for who, s := range all {
			s.wantAlive(t, who)
		}
		// Node a knows the connections only from the replies, so it takes the database for their client.
		tell(t, l.a, func(r *NodeRoute) { r.Lost, r.AwaitedClients = true, fmt.Sprintf("[%q]", l.ipB) })
		for who, s := range all {
			s.wantAlive(t, who+", while the pod is awaited")
		}
		tell(t, l.a, func(r *NodeRoute) { r.Lost, r.Epoch = false, "next" })
		l.stayIdle(t)
		for who, s := range all {
			s.wantAlive(t, who+", after a while")
			check(t, s.server.Close())
			wantEnd(t, who, s.client, io.EOF)
		}

		givenUp := connect(l.podB, at)
		givenUp.wantAlive(t, "before the verdict")
		tell(t, l.a, func(r *NodeRoute) { r.Lost, r.AwaitedClients = true, "[]" })
		l.wantReset(t, "the database of a pod that is given up", givenUp.server)
		tell(t, l.a, func(r *NodeRoute) { r.Lost = false })

		clear(all)
		shell(t, l.nsB, fmt.Sprintf("ip route replace %s via %s", exempt[0], l.nodeA))
		shell(t, l.street, fmt.Sprintf("ip route add %s via %s", l.b.stackOf(l.ipB).ipam.network(), ipOf(nextHop).Prev()))
		connectBoth("requests through node a")
		for who, s := range all {
			s.wantAlive(t, who)
		}
	})
}

func TestFINWithoutAnEntryEndsTheSession(t *testing.T) {
	inBothFamilies(t, func(t *testing.T, l *resetLab) {
		all := l.connectAll(t, l.podB, l.ipB.String())
		check(t, l.a.flushFlows(l.ipB), l.b.flushFlows(l.ipB))
		for _, who := range []string{"pod a directly", "node a directly", "node b directly"} {
			check(t, all[who].client.Close())
			wantEnd(t, "the server of "+who, all[who].server, io.EOF)
		}
		direct, translated := all["a pod on b directly"], all["pod a by the cluster IP"]
		check(t, direct.server.Close(), translated.server.CloseWrite())
		wantEnd(t, "a direct client", direct.client, io.EOF)
		wantEnd(t, "the server of a Service's client", translated.server, unix.ECONNRESET)
	})
}
