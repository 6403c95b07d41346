package network

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
	"k8s.io/apimachinery/pkg/labels"

	"github.com/shepherd-project/shepherd/agent/network/policy"
	"github.com/shepherd-project/shepherd/agent/network/service"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// resetLab is a pair with one Service, in one IP family.
type resetLab struct {
	*pair
	clusterIP, nodeA, nodeB, vip string
}

func inBothFamilies(t *testing.T, test func(*testing.T, *resetLab)) {
	t.Run("IPv4", func(t *testing.T) {
		test(t, &resetLab{newPair(t), "10.43.0.7", "192.0.2.1", "192.0.2.2", "198.51.100.1"})
	})
	t.Run("IPv6", func(t *testing.T) {
		test(t, &resetLab{newPair6(t), "fd43::7", "2001:db8::1", "2001:db8::2", "2001:db8:9::1"})
	})
}

// socketPair is both ends of a connection without keepalives.
type socketPair struct {
	client, server     *net.TCPConn
	clientNS, serverNS netns.NsHandle
}

// listenAt returns a function that connects to a new listener, by any address that leads there.
func listenAt(t *testing.T, ns netns.NsHandle, at string) func(from netns.NsHandle, to string) socketPair {
	var l net.Listener
	check(t, inNetNS(ns, func() (err error) { l, err = net.Listen("tcp", at); return err }))
	t.Cleanup(func() { l.Close() })
	return func(from netns.NsHandle, to string) socketPair {
		client := dial(t, from, to)
		server, err := l.Accept()
		check(t, err)
		t.Cleanup(func() { server.Close() })
		s := socketPair{client.(*net.TCPConn), server.(*net.TCPConn), from, ns}
		check(t, s.client.SetKeepAlive(false), s.server.SetKeepAlive(false))
		return s
	}
}

// dbService is the Service of a resetLab.
func dbService() service.Service {
	return service.Service{
		Name: service.Name{Name: "db"}, ClusterIP: ipOf("10.43.0.7"), ClusterIP6: ipOf("fd43::7"),
		Balancers: []netip.Addr{ipOf("198.51.100.1"), ipOf("2001:db8:9::1")},
		Ports:     []service.Port{{Name: "db", Protocol: unix.IPPROTO_TCP, Port: 80, NodePort: 30080}},
	}
}

// connectAll makes an address on node b the Service's endpoint, and connects by each path.
func (l *resetLab) connectAll(t *testing.T, ns netns.NsHandle, ip string) map[string]socketPair {
	at := net.JoinHostPort
	connect := listenAt(t, ns, at(ip, "5432"))
	l.set(dbService(), map[string]string{at(ip, "5432"): "b"})
	neighbour, _ := addPod(t, l.b, "neighbour")
	l.sync(t)
	all := map[string]socketPair{
		"a client by the node port": connect(l.street, at(l.nodeA, "30080")),
		"a client by the VIP":       connect(l.street, at(l.vip, "80")),
	}
	clients := map[string]netns.NsHandle{"pod a": l.podA, "node a": l.nsA, "a pod on b": neighbour, "node b": l.nsB}
	for who, from := range clients {
		all[who+" directly"] = connect(from, at(ip, "5432"))
		all[who+" by the cluster IP"] = connect(from, at(l.clusterIP, "80"))
	}
	if l.ipB.Is4() {
		all["node a by loopback"] = connect(l.nsA, "127.0.0.1:30080")
	}
	return all
}

// wantReset reads until the connection ends, while the agents go on.
func (l *resetLab) wantReset(t *testing.T, who string, c net.Conn) {
	t.Helper()
	var err error
	testenv.Until(t, "the end for "+who, func() bool {
		l.sync(t)
		check(t, c.SetReadDeadline(time.Now().Add(20*time.Millisecond)))
		_, err = io.Copy(io.Discard, c)
		return !errors.Is(err, os.ErrDeadlineExceeded)
	})
	if !errors.Is(err, unix.ECONNRESET) {
		t.Errorf("%s: %v, want a reset", who, err)
	}
}

func (s socketPair) wantAlive(t *testing.T, who string) {
	t.Helper()
	for from, to := range map[net.Conn]net.Conn{s.client: s.server, s.server: s.client} {
		_, err := from.Write([]byte{1})
		if err = errors.Join(err, to.SetReadDeadline(time.Now().Add(patience))); err == nil {
			_, err = to.Read(make([]byte, 1))
		}
		if err != nil {
			t.Errorf("%s: %v", who, err)
			return
		}
	}
}

// inRepair calls fn while the socket is in repair mode, and leaves it so.
func inRepair(t *testing.T, c *net.TCPConn, fn func(fd int)) {
	raw, err := c.SyscallConn()
	check(t, err)
	check(t, raw.Control(func(fd uintptr) {
		check(t, unix.SetsockoptInt(int(fd), unix.SOL_TCP, unix.TCP_REPAIR, unix.TCP_REPAIR_ON))
		fn(int(fd))
	}))
}

// vanish closes a socket without a packet, as a power cut does.
func vanish(t *testing.T, c *net.TCPConn) {
	inRepair(t, c, func(int) {})
	check(t, c.Close())
}

// tellA changes what node a knows of node b.
func (l *resetLab) tellA(t *testing.T, change func(*NodeRoute)) { tell(t, l.a, change) }

// tell changes what a node knows of the other one.
func tell(t *testing.T, m *Manager, change func(*NodeRoute)) {
	routes := slices.Clone(m.nodes)
	for i := range routes {
		change(&routes[i])
	}
	check(t, m.SyncRoutes(t.Context(), routes), m.SyncRules(t.Context()))
}

func TestUnsentDataEndsInAReset(t *testing.T) {
	for name, reused := range map[string]bool{"the IP stays unused": false, "the IP is reused at once": true} {
		t.Run(name, func(t *testing.T) {
			inBothFamilies(t, func(t *testing.T, l *resetLab) {
				all := l.connectAll(t, l.podB, l.ipB.String())
				for _, s := range all {
					check(t, s.server.SetWriteBuffer(1<<20), s.client.SetReadBuffer(4096))
					_, err := s.server.Write(make([]byte, 200<<10))
					check(t, err, s.server.Close())
				}
				check(t, l.b.RemovePod(t.Context(), "pod-b"))
				var fresh map[string]socketPair
				if reused {
					pool := l.b.stackOf(l.ipB).ipam
					pool.last, pool.cooldown = l.ipB.Prev(), nil
					successor, _ := addPod(t, l.b, "successor")
					fresh = l.connectAll(t, successor, l.ipB.String())
				}
				for who, s := range all {
					l.wantReset(t, who, s.client)
				}
				for who, s := range fresh {
					s.wantAlive(t, who)
				}
			})
		})
	}
}

// A pod that is deleted by force leaves the peers of policies before it ends.
func TestResetPassesAPolicy(t *testing.T) {
	inBothFamilies(t, func(t *testing.T, l *resetLab) {
		atA, atB := netip.AddrPortFrom(l.ipA, 80).String(), netip.AddrPortFrom(l.ipB, 80).String()
		toB := listenAt(t, l.podB, atB)
		in, out, forgotten := listenAt(t, l.podA, atA)(l.podB, atA), toB(l.podA, atB), toB(l.podA, atB)
		rules, name := ruled{policy.NewState()}, service.Name{Namespace: "default", Name: "closed"}
		rules.SetPolicy(name, &policy.Policy{Name: name, Pods: labels.Everything(), In: &policy.Side{}, Out: &policy.Side{}})
		l.a.UsePolicies(rules)
		l.sync(t)

		vanish(t, forgotten.server)
		l.tellA(t, func(r *NodeRoute) { r.Epoch = "next" })
		l.wantReset(t, "the client after a reboot", forgotten.client)
		refused(t, "a new connection", l.podB, atA)
		_, err := out.client.Write([]byte{1})
		check(t, err, out.server.SetReadDeadline(time.Now().Add(100*time.Millisecond)))
		if _, err := out.server.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) {
			t.Errorf("a denied connection after its wakeup: %v, want no data", err)
		}

		l.a.v4.resets, l.a.v6.resets = resets{}, resets{} // the remaining wakeups come from node b
		check(t, in.client.Close(), l.b.RemovePod(t.Context(), "pod-b"))
		l.wantReset(t, "the server", in.server)
		l.wantReset(t, "the client", out.client)
	})
}

func TestPodWithoutOpenSocketsNeedsNoReset(t *testing.T) {
	p := newPair(t)
	client, _ := addPod(t, p.b, "client")
	at := netip.AddrPortFrom(p.ipA, 5432).String()
	s := listenAt(t, p.podA, at)(client, at)
	isClosed := func() bool {
		closed, err := awaitClosedSockets(t.Context(), p.b.netnsPath("client"))
		check(t, err)
		return closed
	}
	if isClosed() {
		t.Error("an open connection does not count")
	}
	check(t, s.client.Close())
	testenv.Until(t, "the ACK of the FIN", isClosed)
	check(t, p.b.RemovePod(t.Context(), "client"))
	if _, err := s.server.Read(make([]byte, 1)); !errors.Is(err, io.EOF) || len(p.b.v4.resets.evidence) > 0 {
		t.Errorf("the server reads %v, and the node has the evidence %v", err, p.b.v4.resets.evidence)
	}
}

func TestOnlyUnusedAddressesAreRefused(t *testing.T) {
	inBothFamilies(t, func(t *testing.T, l *resetLab) {
		late, ip := addPod(t, l.b, "late")
		at := netip.AddrPortFrom(ip, 5432).String()
		s := listenAt(t, late, at)(l.podA, at) // the table does not have this pod yet
		l.sync(t)
		shell(t, l.nsB, fmt.Sprint("ip route del ", ip))
		_, err := s.client.Write([]byte{1})
		check(t, err, l.b.SyncRoutes(t.Context(), l.b.nodes))
		s.wantAlive(t, "after the repair of the pod's route")

		check(t, l.b.RemovePod(t.Context(), "late"))
		l.sync(t)
		for range 12 {
			refused(t, "a pod of another node", l.podA, at)
			refused(t, "a pod of that node", l.podB, at)
			refused(t, "another node", l.nsA, at)
		}
	})
}

func TestReturnOfANodeResetsOnlyWhatItForgot(t *testing.T) {
	for name, comeBack := range map[string]func(*testing.T, *resetLab){
		"new epoch": func(t *testing.T, l *resetLab) { l.tellA(t, func(r *NodeRoute) { r.Epoch = "next" }) },
		"new epoch while no agent ran": func(t *testing.T, l *resetLab) {
			for _, s := range l.a.stacks() {
				_, err := openIPAM(s.ipam.dir)
				check(t, err)
				s.noticed = nodeHistory{}
			}
			l.tellA(t, func(r *NodeRoute) { r.Epoch = "next" })
		},
		"end of its silence": func(t *testing.T, l *resetLab) {
			l.tellA(t, func(r *NodeRoute) { r.Silent = true })
			l.tellA(t, func(r *NodeRoute) { r.Silent = false })
		},
	} {
		t.Run(name, func(t *testing.T) {
			inBothFamilies(t, func(t *testing.T, l *resetLab) {
				atA, atB := netip.AddrPortFrom(l.ipA, 80).String(), netip.AddrPortFrom(l.ipB, 80).String()
				toA, toB := listenAt(t, l.podA, atA), listenAt(t, l.podB, atB)
				live := l.connectAll(t, l.podB, l.ipB.String())
				live["pod b"] = toA(l.podB, atA)
				in, out := toA(l.podB, atA), toB(l.podA, atB)
				vanish(t, in.client)
				vanish(t, out.server)
				comeBack(t, l)
				l.wantReset(t, "the server", in.server)
				l.wantReset(t, "the client", out.client)
				for who, s := range live {
					s.wantAlive(t, who)
				}
			})
		})
	}
}

//gate:slow it stays idle for seconds
func TestSessionsLastUntilTheirClientIsGivenUp(t *testing.T) {
	inBothFamilies(t, func(t *testing.T, l *resetLab) {
		at := netip.AddrPortFrom(l.ipA, 5432).String()
		connect := listenAt(t, l.podA, at)
		other, otherIP := addPod(t, l.b, "other")
		l.shortenTimeouts(t)
		replaced, awaited := connect(l.podB, at), connect(other, at)
		l.set(dbService(), map[string]string{at: "a"})
		l.sync(t)
		ofTheHost := map[string]socketPair{}
		for _, to := range []string{at, net.JoinHostPort(l.clusterIP, "80"), net.JoinHostPort(l.nodeA, "30080")} {
			ofTheHost[to] = connect(l.nsB, to)
		}
		l.tellA(t, func(r *NodeRoute) { r.AwaitedClients = "[]" })
		replaced.wantAlive(t, "while the node is not lost")
		for _, list := range []string{"", "null", `["pod"]`, fmt.Sprintf("[%q,%q]", l.ipB, otherIP)} {
			l.tellA(t, func(r *NodeRoute) { r.Lost, r.AwaitedClients = true, list })
			replaced.wantAlive(t, "with the list "+list)
		}
		l.tellA(t, func(r *NodeRoute) { r.AwaitedClients = fmt.Sprintf("[%q]", otherIP) })
		l.wantReset(t, "the server of the replaced pod", replaced.server)
		l.stayIdle(t)
		awaited.wantAlive(t, "the awaited pod")
		connect(l.podB, at).wantAlive(t, "a connection after the verdict")

		l.tellA(t, func(r *NodeRoute) { r.AwaitedClients = "[]" })
		l.wantReset(t, "the server of the last pod", awaited.server)
		for to, s := range ofTheHost {
			s.wantAlive(t, "a program of the host, at "+to)
		}

		check(t, l.a.SyncRoutes(t.Context(), nil))
		for to, s := range ofTheHost {
			l.wantReset(t, "the server at "+to+", after the node's deletion", s.server)
		}
	})
}

// sendOutOfWindow sends a segment of the connection whose sequence number is far ahead.
func sendOutOfWindow(t *testing.T, ns netns.NsHandle, c *net.TCPConn) {
	const receiveQueue, sendQueue, sequenceAt, ackAt = 1, 2, 4, 8
	header := [tcpHeaderSize]byte{tcpFlagsAt: flagACK}
	inRepair(t, c, func(fd int) {
		for queue, at := range map[int]int{sendQueue: sequenceAt, receiveQueue: ackAt} {
			check(t, unix.SetsockoptInt(fd, unix.SOL_TCP, unix.TCP_REPAIR_QUEUE, queue))
			number, err := unix.GetsockoptInt(fd, unix.SOL_TCP, unix.TCP_QUEUE_SEQ)
			check(t, err)
			binary.BigEndian.PutUint32(header[at:], uint32(number))
		}
		check(t, unix.SetsockoptInt(fd, unix.SOL_TCP, unix.TCP_REPAIR, unix.TCP_REPAIR_OFF_NO_WP))
	})
	header[sequenceAt] += 0x40
	end := func(a net.Addr) service.Target {
		at := netip.MustParseAddrPort(a.String())
		return service.TargetAt(at.Addr(), at.Port())
	}
	from, to := end(c.LocalAddr()), end(c.RemoteAddr())
	err := inNetNS(ns, func() error {
		family := map[bool]int{true: unix.AF_INET, false: unix.AF_INET6}[to.IP.Is4()]
		fd, err := unix.Socket(family, unix.SOCK_RAW, unix.IPPROTO_RAW)
		if err != nil {
			return err
		}
		defer unix.Close(fd)
		return unix.Sendto(fd, tcpPacket(from, to, header), 0, socketAddress(to.IP))
	})
	if !errors.Is(err, unix.EPERM) { // the sender's own node has dropped it
		check(t, err)
	}
}

//gate:slow it stays idle for seconds
func TestSegmentOutsideTheWindowResetsNothing(t *testing.T) {
	inBothFamilies(t, func(t *testing.T, l *resetLab) {
		l.shortenTimeouts(t)
		all := map[string]socketPair{}
		for ip, ns := range map[string]netns.NsHandle{l.ipB.String(): l.podB, l.nodeB: l.nsB} {
			for who, s := range l.connectAll(t, ns, ip) {
				s.wantAlive(t, who)
				sendOutOfWindow(t, s.serverNS, s.server)
				sendOutOfWindow(t, s.clientNS, s.client)
				all[who+" to "+ip] = s
			}
		}
		l.stayIdle(t)
		for who, s := range all {
			s.wantAlive(t, who)
		}
	})
}

func TestUDPFlowStaysWhileItsPodDrains(t *testing.T) {
	inBothFamilies(t, func(t *testing.T, l *resetLab) {
		atA, atB := netip.AddrPortFrom(l.ipA, 53).String(), netip.AddrPortFrom(l.ipB, 53).String()
		echo(t, l.podA, atA)
		echo(t, l.podB, atB)
		game := service.Service{Name: service.Name{Name: "game"}, ClusterIP: ipOf("10.43.0.7"),
			ClusterIP6: ipOf("fd43::7"), Ports: []service.Port{{Protocol: unix.IPPROTO_UDP, Port: 53, NodePort: 30053}}}
		front := net.JoinHostPort(l.clusterIP, "53")
		l.set(game, map[string]string{atB: "b"})
		l.sync(t)
		flows := []talker{talk(t, l.podA, front), talk(t, l.street, net.JoinHostPort(l.nodeA, "30053"))}
		allHear := func(want string) {
			l.sync(t)
			for _, f := range flows {
				f.hears(t, want)
			}
		}
		allHear(atB)

		l.set(game, map[string]string{atA: "a"})
		name, leaving := service.Name{Namespace: "default", Name: "leaving"}, service.Endpoint{Node: "b", Leaving: true}
		leaving.IP = l.ipB
		endpoints := []service.Endpoint{leaving}
		l.SetSlice(name, &service.Slice{Name: name, Service: "game", Ports: game.Ports, Endpoints: endpoints})
		allHear(atB)
		talk(t, l.podA, front).hears(t, atA)

		l.set(game, map[string]string{atA: "a"})
		allHear(atA)
	})
}
