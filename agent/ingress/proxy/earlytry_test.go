package proxy

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/api/ingress/routetable"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// mortal is a backend whose kernel can be made to drop packets.
type mortal struct {
	address  netip.AddrPort
	listener *net.TCPListener
	conns    sync.Map
}

func newMortal(t *testing.T, ip string) *mortal {
	testenv.Root(t) // for a filter on a TCP socket
	var plainTCP net.ListenConfig
	plainTCP.SetMultipathTCP(false) // which takes no socket filter
	m := &mortal{listener: must(plainTCP.Listen(t.Context(), "tcp", ip+":0")).(*net.TCPListener)}
	m.address = addressOf(m.listener.Addr())
	s := &httptest.Server{Listener: m.listener, Config: &http.Server{Handler: says("mortal"), Protocols: &http.Protocols{}}}
	s.Config.Protocols.SetHTTP1(true)
	s.Config.Protocols.SetUnencryptedHTTP2(true)
	s.Config.ConnState = func(c net.Conn, _ http.ConnState) { m.conns.Store(c, nil) }
	s.Start()
	t.Cleanup(func() { s.CloseClientConnections(); s.Close() })
	return m
}

// setSilent filters one socket, unless it is closed.
func setSilent(socket syscall.Conn, silent bool) {
	filter := unix.SockFilter{Code: unix.BPF_RET | unix.BPF_K, K: 1 << 20}
	if silent {
		filter.K = 0
	}
	_ = must(socket.SyscallConn()).Control(func(fd uintptr) {
		must(0, unix.SetsockoptSockFprog(int(fd), unix.SOL_SOCKET, unix.SO_ATTACH_FILTER, &unix.SockFprog{Len: 1, Filter: &filter}))
	})
}

// silenceConnections leaves the listener alone, so that no probe finds a fault.
func (m *mortal) silenceConnections(silent bool) {
	for c := range m.conns.Range {
		setSilent(c.(*net.TCPConn), silent)
	}
}

// silence filters all its sockets, as the death of its machine would.
func (m *mortal) silence(silent bool) {
	setSilent(m.listener, silent)
	m.silenceConnections(silent)
}

// aimAt makes round robin choose an endpoint next, and returns it.
func (f *fixture) aimAt(index int) *endpoint {
	b := f.server.routes.Load().backends.Get("web")
	usable := b.set.Load().usable
	b.turn.Store(uint64(index + len(usable) - 1))
	return usable[index]
}

// withoutProbes keeps the slower ways out of a test: only an early try can leave the endpoint.
func withoutProbes(e *endpoint) { e.probing.Store(true) }

// keepConnections lets a test reuse a connection however slow the machine is.
func (f *fixture) keepConnections() {
	f.server.transports.http1.IdleConnTimeout = 0
	f.server.transports.h2c.IdleConnTimeout = 0
}

func TestEarlyTryBeginsWithin250ms(t *testing.T) {
	if latest := silenceLimit + quickTick; latest > 250*time.Millisecond {
		t.Errorf("an early try may begin after %v", latest)
	}
}

// A request that leaves its last attempt would fail, although that endpoint may only have lost a packet.
func TestLastAttemptIsNotLeftEarly(t *testing.T) {
	t.Parallel()
	var addresses []netip.AddrPort
	for range maxSends + 1 {
		addresses = append(addresses, serve(t, says("pod")))
	}
	b := newFixture(t, addresses...).server.routes.Load().backends.Get("web")
	x := &exchange{target: &target{backend: b}}
	for i, e := range b.set.Load().usable[:maxSends] {
		x.tried = append(x.tried, e)
		if allowed, isLast := x.allowsEarlyTry(e), i == maxSends-1; allowed == isLast {
			t.Errorf("attempt %d of %d may be left early: %t", i+1, maxSends, allowed)
		}
	}
}

func TestAnyRequestLeavesAnUnansweredConnect(t *testing.T) {
	t.Parallel()
	dead, neighbour := newMortal(t, "127.0.1.1"), newMortal(t, "127.0.1.2")
	setSilent(dead.listener, true)
	setSilent(neighbour.listener, true)
	f := newFixture(t, dead.address, neighbour.address, serve(t, says("other")))
	for round := range uint64(3) {
		e := f.aimAt(0)
		withoutProbes(e)
		want(t, f.send("POST", "/", strings.NewReader("!")), "200 other!")
		if retries := f.server.retries.Load(); retries != round+1 || e.failing.Load() {
			t.Fatalf("%d retries of %d requests; the endpoint counts as failing: %t", retries, round+1, e.failing.Load())
		}
	}
	e := f.aimAt(0)
	c, last, err := dialBackend(f.server.routes.Load().backends.Get("web"))
	if err != nil || last.addrPort.Addr().String() != "127.0.0.1" || e.failing.Load() {
		t.Fatalf("a TLS passthrough has ended at %s with %v; the endpoint counts as failing: %t", last.address, err, e.failing.Load())
	}
	c.Close()
}

func TestOnlyReadsLeaveWithoutAnACK(t *testing.T) {
	for name, protocol := range map[string]routetable.Protocol{"HTTP/1": "", "HTTP/2": routetable.H2C} {
		for method, leaves := range map[string]bool{"GET": true, "HEAD": true, "PUT": false, "DELETE": false, "POST": false} {
			t.Run(name+" "+method, func(t *testing.T) {
				t.Parallel()
				m := newMortal(t, "127.0.1.1")
				f := newFixture(t)
				f.keepConnections()
				setEndpoints := func(addresses ...netip.AddrPort) {
					f.table.Backends.Set("web", routetable.Backend{Protocol: protocol, Endpoints: ready(addresses...)})
					f.apply()
				}
				setEndpoints(m.address)
				want(t, f.send("GET", "/", nil), "200 mortal")
				setEndpoints(m.address, serve(t, says("other")))
				m.silence(true)
				withoutProbes(f.aimAt(0))
				if !leaves {
					time.AfterFunc(4*silenceLimit, func() { m.silence(false) })
				}
				want(t, f.send(method, "/", nil), "200")
				if left := f.server.retries.Load() > 0; left != leaves {
					t.Errorf("the request has left its endpoint: %t", left)
				}
			})
		}
	}
}

func TestSlowPodGetsNoDuplicate(t *testing.T) {
	t.Parallel()
	var arrived atomic.Int32
	slow := func(w http.ResponseWriter, _ *http.Request) {
		arrived.Add(1)
		time.Sleep(4 * silenceLimit)
		io.WriteString(w, "slow")
	}
	f := newFixture(t, serve(t, slow), serve(t, slow))
	f.keepConnections()
	for range 3 { // the later ones reuse a connection, whose ACKs are delayed
		f.aimAt(0)
		want(t, f.send("GET", "/", nil), "200 slow")
	}
	if arrived.Load() != 3 {
		t.Errorf("3 requests have arrived %d times", arrived.Load())
	}
}

func TestSessionOutlastsLostPackets(t *testing.T) {
	t.Parallel()
	m := newMortal(t, "127.0.1.1")
	f := newFixture(t, m.address, serve(t, says("other")))
	f.setRules(routetable.Rule{Route: toWeb.Route, Targets: []routetable.Target{
		{Backend: "web", Weight: 1, Session: &routetable.Session{Name: "Session", Header: true}},
	}})
	e := f.aimAt(0)
	withoutProbes(e)
	setSilent(m.listener, true)
	time.AfterFunc(4*silenceLimit, func() { setSilent(m.listener, false) })
	want(t, f.send("GET", "/", nil, "Session", e.id), "200 mortal")
}

// The endpoint has only lost a SYN, and the other one turns out to be gone.
func TestRequestReturnsAfterAWrongEarlyTry(t *testing.T) {
	t.Parallel()
	m := newMortal(t, "127.0.1.1")
	f := newFixture(t, m.address, refusing(t))
	withoutProbes(f.aimAt(0))
	setSilent(m.listener, true)
	result := make(chan string)
	go func() { result <- f.send("POST", "/", strings.NewReader("!")) }()
	testenv.Until(t, "the early try", func() bool { return f.server.retries.Load() > 0 })
	setSilent(m.listener, false)
	want(t, <-result, "200 mortal!")
}

// The endpoint has only lost a few packets, and the other one's machine has just died.
func TestRequestReturnsFromADeadMachine(t *testing.T) {
	t.Parallel()
	healthy, dead := newMortal(t, "127.0.1.1"), newMortal(t, "127.0.2.1")
	f := newFixture(t, healthy.address, dead.address)
	f.keepConnections()
	for i := range 2 {
		f.aimAt(i)
		want(t, f.send("GET", "/", nil), "200 mortal")
	}
	healthy.silence(true)
	dead.silence(true)
	withoutProbes(f.aimAt(0))
	result := make(chan string)
	go func() { result <- f.send("GET", "/", nil) }()
	testenv.Until(t, "the early try", func() bool { return f.server.retries.Load() > 0 })
	setSilent(healthy.listener, false)
	want(t, <-result, "200 mortal")
}

func TestMissingACKStartsAProbe(t *testing.T) {
	t.Parallel()
	m := newMortal(t, "127.0.1.1")
	f := newFixture(t, m.address, serve(t, says("other")))
	f.keepConnections()
	f.aimAt(0)
	want(t, f.send("GET", "/", nil), "200 mortal")
	m.silence(true)
	e := f.aimAt(0)
	want(t, f.send("GET", "/", nil), "200 other")
	testenv.Until(t, "the probe has failed", e.failing.Load)
}

func TestMissingACKChecksTheKernel(t *testing.T) {
	t.Parallel()
	m := newMortal(t, "127.0.1.1")
	f := newFixture(t, m.address, serve(t, says("other")))
	f.keepConnections()
	f.aimAt(0)
	want(t, f.send("GET", "/", nil), "200 mortal")
	e := f.aimAt(0)
	withoutProbes(e)
	m.silenceConnections(true)
	before := e.connectedAt.Load()
	result := make(chan string)
	go func() { result <- f.send("GET", "/", nil) }()
	testenv.Until(t, "a new connect", func() bool { return e.connectedAt.Load() != before })
	m.silenceConnections(false)
	want(t, <-result, "200") // a starved proxy may have left before it saw that connect
}

func TestRefusedConnectIsNoSilence(t *testing.T) {
	t.Parallel()
	l := must(net.Listen("tcp", "127.0.1.1:0"))
	e := &endpoint{address: l.Addr().String()}
	must(0, l.Close())
	testenv.Until(t, "a check has seen the kernel", func() bool {
		e.checkKernel()
		return e.connectedAt.Load() != nil
	})
}

func TestLostACKIsNoSilence(t *testing.T) {
	const ms = time.Millisecond
	for _, roundTrip := range []time.Duration{0, 20 * ms, 80 * ms, 300 * ms} {
		for firstTick := ms; firstTick <= quickTick; firstTick += ms {
			for _, responds := range []bool{true, false} {
				if left := leavesWithoutACK(roundTrip, firstTick, responds); left == responds {
					t.Errorf("round trip of %v, first tick after %v, the kernel responds: %t; the request leaves: %t",
						roundTrip, firstTick, responds, left)
				}
			}
		}
	}
}

// leavesWithoutACK runs the watchdog's ticks for a request that is never acknowledged.
func leavesWithoutACK(roundTrip, firstTick time.Duration, responds bool) bool {
	sent := time.Date(2027, 1, 1, 0, 0, 0, 0, time.UTC)
	mark := &sendMark{written: 1, at: sent}
	info := &unix.TCPInfo{Unacked: 1, Rtt: uint32(roundTrip.Microseconds())}
	var connectedAt, connects *time.Time
	for now := sent.Add(firstTick); now.Sub(sent) < 5*time.Second; now = now.Add(quickTick) {
		if connects != nil && connects.Before(now) {
			connectedAt = connects
			connects = nil
		}
		state := mark.judge(info, connectedAt, now)
		if state == kernelSilent {
			return true
		}
		if state == ackLate && responds && connects == nil {
			connects = new(now.Add(roundTrip))
		}
	}
	return false
}

func TestDrainingUploadIsNoSilence(t *testing.T) {
	now := time.Now()
	mark := &sendMark{written: 1 << 20, at: now}
	info := &unix.TCPInfo{Unacked: 10}
	tick := func() bool {
		now = now.Add(100 * time.Millisecond)
		return mark.judge(info, nil, now) == kernelSilent
	}
	for range 10 {
		if info.Bytes_acked += 1000; tick() {
			t.Fatalf("the kernel counts as silent after it has acknowledged %d bytes", info.Bytes_acked)
		}
	}
	if first, second := tick(), tick(); first || !second {
		t.Errorf("the kernel counts as silent after 100 ms: %t, and after 200 ms: %t", first, second)
	}
}

func TestRepeatedSYNDelaysNoEarlyTry(t *testing.T) {
	var e endpoint
	e.noteConnect(time.Millisecond)
	e.noteConnect(time.Second + time.Millisecond)
	if got := time.Duration(e.connectTime.Load()); got != time.Millisecond {
		t.Errorf("a connect is expected to take %v", got)
	}
}
