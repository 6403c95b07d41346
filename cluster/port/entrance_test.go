package port

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/pki"
)

func TestFitDescriptors(t *testing.T) {
	for _, c := range []struct {
		limit            uint64
		pending, clients int // 0: the limit is refused
	}{
		{64, 0, 0},
		{127, 0, 0},
		{128, 16, 48},
		{256, 48, 144},
		{1024, 192, 576},
		{65536, 4096, 60416},
		{1 << 20, 4096, 65536},
		{1<<64 - 1, 4096, 65536}, // without a limit
	} {
		cfg := DefaultConfig()
		err := cfg.FitDescriptors(c.limit)
		if c.clients == 0 {
			if err == nil || !strings.Contains(err.Error(), "128") || cfg.MaxClients != DefaultConfig().MaxClients {
				t.Errorf("%d descriptors: %v, %d clients", c.limit, err, cfg.MaxClients)
			}
			continue
		}
		if err != nil || cfg.MaxStrangers != c.pending || cfg.MaxClients != c.clients {
			t.Errorf("%d descriptors: %d pending and %d clients, want %d and %d: %v", c.limit, cfg.MaxStrangers, cfg.MaxClients, c.pending, c.clients, err)
		}
		if cfg.MaxStrangers+cfg.MaxClients+64 > int(min(c.limit, 1<<30)) {
			t.Errorf("%d descriptors: %d pending and %d clients leave less than 64", c.limit, cfg.MaxStrangers, cfg.MaxClients)
		}
	}
	few := DefaultConfig()
	few.MaxClients, few.MaxStrangers = 5, 3
	if err := few.FitDescriptors(1024); err != nil || few.MaxClients != 5 || few.MaxStrangers != 3 {
		t.Errorf("bounds that were low enough became %d and %d: %v", few.MaxClients, few.MaxStrangers, err)
	}
}

// lockedBuffer is a bytes.Buffer for concurrent use.
type lockedBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lockedBuffer) Write(p []byte) (int, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.Write(p)
}

func (l *lockedBuffer) String() string {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.b.String()
}

// hold keeps each connection of l open until the other side closes it, and
// sends it one byte for a greeting.
func hold(l net.Listener) {
	for {
		c, err := l.Accept()
		if err != nil {
			return
		}
		go func() {
			defer c.Close()
			if _, err := c.Write([]byte("+")); err == nil {
				_, _ = io.Copy(io.Discard, c) // ends when the other side closes it
			}
		}()
	}
}

// TestPortBoundsClients: clients are refused beyond their bound, peers are not,
// and one who leaves makes room. The log tells it once.
func TestPortBoundsClients(t *testing.T) {
	c := newCredentials(t)
	var log lockedBuffer
	registry := prometheus.NewRegistry()
	port := c.port(func(cfg *Config) {
		cfg.MaxClients, cfg.Registerer = 3, registry
		cfg.Logger = hclog.New(&hclog.LoggerOptions{Output: &log})
	})
	go hold(port.Agents())
	go hold(port.Link())
	dial := func(source *pki.Source, protocol string) (io.Closer, error) {
		conn, err := c.dialer(source).Dial(t.Context(), port.Addr().String(), protocol)
		if err != nil {
			return nil, err
		}
		if _, err := io.ReadFull(conn, make([]byte, 1)); err != nil {
			return nil, errors.Join(err, conn.Close())
		}
		t.Cleanup(func() { conn.Close() })
		return conn, nil
	}
	agent, server := c.Source(pki.RoleAgent, "w1", 0, c.Now()), c.Server("b-00000002")
	var first io.Closer
	for i := range 3 {
		conn, err := dial(agent, wire.ProtoAgent)
		if err != nil {
			t.Fatalf("client %d: %v", i, err)
		}
		if i == 0 {
			first = conn
		}
	}
	for range 5 {
		if _, err := dial(agent, wire.ProtoAgent); err == nil {
			t.Fatal("a client too many was let in")
		}
	}
	for i := range 5 {
		if _, err := dial(server, wire.ProtoLink); err != nil {
			t.Fatalf("link %d of a peer: %v", i, err)
		}
	}
	if n := strings.Count(log.String(), "too many connections"); n != 1 || !strings.Contains(log.String(), "--max-clients") {
		t.Errorf("the log told it %d times: %s", n, log.String())
	}
	families, err := registry.Gather()
	if err != nil {
		t.Fatal(err)
	}
	got := map[string]float64{}
	for _, f := range families {
		m := f.GetMetric()[0]
		got[f.GetName()] = m.GetCounter().GetValue() + m.GetGauge().GetValue()
	}
	if want := map[string]float64{
		"shepherd_port_refused_connections_total": 5, "shepherd_port_clients": 3, "shepherd_port_max_clients": 3, "shepherd_port_strangers": 0,
	}; !maps.Equal(got, want) {
		t.Errorf("metrics %v, want %v", got, want)
	}
	if err := first.Close(); err != nil {
		t.Fatal(err)
	}
	for range 1000 { // the port may not have seen yet that it left
		if _, err = dial(agent, wire.ProtoAgent); err == nil {
			break
		}
	}
	if err != nil {
		t.Errorf("nobody gets the place of a client that left: %v", err)
	}
}

// helloOf is the first message of a TLS client that offers the protocols. Sent as it
// is it costs a flood nothing, and a server a handshake.
func helloOf(t *testing.T, protocols ...string) []byte {
	t.Helper()
	ours, theirs := net.Pipe()
	defer theirs.Close()
	go func() {
		_ = tls.Client(ours, &tls.Config{InsecureSkipVerify: true, NextProtos: protocols}).Handshake() // nobody answers
	}()
	hello := make([]byte, 16<<10)
	n, err := theirs.Read(hello)
	if err != nil {
		t.Fatal(err)
	}
	return hello[:n]
}

// stall begins handshakes from an address of this machine and leaves them where they
// are. It returns when the server has answered all that it has not closed.
func stall(t *testing.T, port *Port, from string, count int, hello []byte) (open int) {
	t.Helper()
	dialer := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}
	conns := make([]net.Conn, count)
	for i := range conns {
		conn, err := dialer.Dial("tcp", port.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { conn.Close() })
		if _, err := conn.Write(hello); err != nil && !errors.Is(err, syscall.EPIPE) && !errors.Is(err, syscall.ECONNRESET) {
			t.Fatal(err)
		}
		conns[i] = conn
	}
	for _, conn := range conns {
		if _, err := io.ReadFull(conn, make([]byte, 1)); err == nil {
			open++
		}
	}
	return open
}

// TestStalledHandshakesHoldNothing: strangers leave more handshakes half-way than there
// are places, and keep them there. A client, a server and a server of an earlier version
// get through all the same, from elsewhere and from the strangers' own address.
func TestStalledHandshakesHoldNothing(t *testing.T) {
	c := newCredentials(t)
	port := c.port(func(cfg *Config) { cfg.MaxStrangers, cfg.HandshakeTimeout = 16, time.Hour })
	go echo(port.Raft())
	go echo(port.Agents())
	agent, server := c.Source(pki.RoleAgent, "w1", 0, c.Now()), c.Server("b-00000002")
	earlier := func() (string, error) { // it has no pass
		cfg := c.Verifier().ClientConfig(server)
		cfg.NextProtos = []string{wire.ProtoRaft}
		conn, err := tls.Dial("tcp", port.Addr().String(), cfg)
		if err != nil {
			return "", err
		}
		defer conn.Close()
		out, err := io.ReadAll(conn)
		return string(out), err
	}
	for _, protocol := range []string{"h2", wire.ProtoRaft} {
		hello := helloOf(t, protocol)
		for _, from := range []string{"127.0.0.2", "127.0.0.3", "127.0.0.1"} {
			if open := stall(t, port, from, 40, hello); open == 0 {
				t.Fatal("no handshake is half-way: the test shows nothing")
			}
			for range 3 {
				if got, err := c.talk(agent, port.Addr().String(), wire.ProtoAgent); err != nil || got != "hello w1" {
					t.Errorf("an agent behind %s from %s: %q %v", protocol, from, got, err)
				}
				if got, err := c.talk(server, port.Addr().String(), wire.ProtoRaft); err != nil || got != "hello b-00000002" {
					t.Errorf("a server behind %s from %s: %q %v", protocol, from, got, err)
				}
				if got, err := earlier(); err != nil || got != "hello b-00000002" {
					t.Errorf("a server of an earlier version behind %s from %s: %q %v", protocol, from, got, err)
				}
			}
		}
	}
}

// TestHerdGetsIn: agents that come back all at once, from one address and more than
// there are places for, all get in, though some have to try again.
func TestHerdGetsIn(t *testing.T) {
	c := newCredentials(t)
	port := c.port(func(cfg *Config) {
		cfg.MaxStrangers, cfg.MaxPerNode, cfg.HandshakeTimeout = 48, 1000, time.Hour // they are one agent here
	})
	go echo(port.Agents())
	d := c.dialer(c.Source(pki.RoleAgent, "w1", 0, c.Now()))
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Minute)
	defer cancel()
	var herd sync.WaitGroup
	var again atomic.Int32
	for range 150 {
		herd.Go(func() {
			for {
				conn, err := d.Dial(ctx, port.Addr().String(), wire.ProtoAgent)
				if err == nil {
					_, err = io.ReadAll(conn)
					conn.Close()
				}
				if err == nil {
					return
				}
				if again.Add(1); ctx.Err() != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	herd.Wait()
	t.Logf("%d tries more than agents", again.Load())
}

// testEntrance is an entrance with a way to send guests through it.
type testEntrance struct {
	*entrance
	t *testing.T
}

func newTestEntrance(t *testing.T, cfg Config) *testEntrance {
	e, err := newEntrance(&cfg, hclog.NewNullLogger())
	if err != nil {
		t.Fatal(err)
	}
	return &testEntrance{e, t}
}

// fromConn is a connection that comes from an address.
type fromConn struct {
	net.Conn
	from string
}

func (c *fromConn) RemoteAddr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.MustParseAddrPort(c.from))
}
func (c *fromConn) Close() error { return nil }

// enter returns the guest after who had to go for it has gone.
func (e *testEntrance) enter(from string) (g, goes *guest) {
	e.t.Helper()
	g, goes = e.entrance.enter(&fromConn{from: from})
	if goes != nil {
		if err := goes.Close(); err != nil {
			e.t.Fatal(err)
		}
	}
	return g, goes
}

func (e *testEntrance) settle(from string, role pki.Role, name string) (g, goes *guest, err error) {
	g, _ = e.enter(from)
	goes, err = e.entrance.settle(g, pki.Identity{Role: role, Name: name})
	return g, goes, err
}

func (e *testEntrance) check(step string, unknown, known, vouched, clients int) {
	e.t.Helper()
	if got, want := fmt.Sprint(e.strangers[0].taken, e.strangers[1].taken, e.vouched.taken, e.clients.taken), fmt.Sprint(unknown, known, vouched, clients); got != want {
		e.t.Errorf("%s: unknown, known, vouched, clients are %s, want %s", step, got, want)
	}
}

// TestStrangersShare: the origin that has most places gives one up, its oldest, and
// half of them are for origins that members have come from.
func TestStrangersShare(t *testing.T) {
	e := newTestEntrance(t, Config{MaxStrangers: 4, MaxClients: 10, MaxPerNode: 2})
	lone, _ := e.enter("10.0.0.1:1")
	first, _ := e.enter("[2001:db8::1]:1")
	second, _ := e.enter("[2001:db8::2]:2") // the same network
	e.enter("[2001:db8::3]:3")
	if _, goes := e.enter("10.0.0.2:1"); goes != first {
		t.Error("not the oldest of the origin with most goes")
	}
	if _, goes := e.enter("10.0.0.3:1"); goes != second {
		t.Error("not the next one")
	}
	if _, goes := e.enter("10.0.0.4:1"); goes != lone {
		t.Error("not the oldest of all goes where all have as many")
	}
	e.check("strangers alone", 4, 0, 0, 0)

	member, _, err := e.settle("10.1.0.1:1", pki.RoleAgent, "w1")
	if err != nil {
		t.Fatal(err)
	}
	e.check("a member", 3, 0, 0, 1)
	var herd []*guest
	for i := range 4 {
		g, _ := e.enter(fmt.Sprintf("10.1.0.1:%d", i+2))
		herd = append(herd, g)
	}
	e.check("its origin is known", 2, 2, 0, 1)
	if goes := e.vouch(herd[3]); goes != nil {
		t.Error("somebody went for a server")
	}
	e.check("one is a server", 2, 1, 1, 1)
	if _, err := e.entrance.settle(herd[0], pki.Identity{Role: pki.RoleAgent, Name: "w1"}); !errors.Is(err, errGone) {
		t.Errorf("one that had to go says who it is: %v", err)
	}
	for _, g := range append(herd, member) {
		_ = errors.Join(g.Close(), g.Close())
	}
	e.check("they have gone", 2, 0, 0, 0)
}

// TestClientsShare: one agent has its bound, and whoever has most makes room for those
// who have less. Servers do not count.
func TestClientsShare(t *testing.T) {
	e := newTestEntrance(t, Config{MaxStrangers: 4, MaxClients: 4, MaxPerNode: 2})
	must := func(role pki.Role, name string) *guest {
		t.Helper()
		g, goes, err := e.settle("10.0.0.1:1", role, name)
		if err != nil || goes != nil {
			t.Fatalf("%s: %v", name, err)
		}
		return g
	}
	must(pki.RoleAgent, "w1")
	must(pki.RoleAgent, "w1")
	if _, _, err := e.settle("10.0.0.1:1", pki.RoleAgent, "w1"); !errors.Is(err, errTooManyOfNode) {
		t.Errorf("a third one of a node: %v", err)
	}
	must(pki.RoleAdmin, pki.AdminUser)
	must(pki.RoleServer, "b-00000002")
	newest := must(pki.RoleAdmin, pki.AdminUser)
	if _, _, err := e.settle("10.0.0.1:1", pki.RoleAdmin, pki.AdminUser); !errors.Is(err, errTooManyClients) {
		t.Errorf("one more of who has most: %v", err)
	}
	last, goes, err := e.settle("10.0.0.1:1", pki.RoleAgent, "w2")
	if err != nil || goes == nil || goes.owner == last.owner || goes.owner == newest.owner && goes != newest {
		t.Errorf("one who has nothing: %v", err)
	}
	if _, _, err := e.settle("10.0.0.1:1", pki.RoleAgent, "w2"); !errors.Is(err, errTooManyClients) {
		t.Errorf("one who has as many as any other: %v", err)
	}
	e.check("in the end", 0, 0, 0, 4)
}

// TestTokenMakesAClient: who shows a good token stays, and counts among the clients,
// under the same bound.
func TestTokenMakesAClient(t *testing.T) {
	e := newTestEntrance(t, Config{MaxStrangers: 4, MaxClients: 2, MaxPerNode: 2})
	var guests []*guest
	for i := range 4 {
		g, _ := e.enter(fmt.Sprintf("10.0.0.%d:1", i))
		guests = append(guests, g)
	}
	e.lend(guests[0])
	for range 2 { // each request says so again
		if err := guests[0].welcome("account"); err != nil {
			t.Fatal(err)
		}
	}
	if guests[0].life.Stop() {
		t.Error("its connection still ends soon")
	}
	e.check("one has a token", 3, 0, 0, 1)
	if err := guests[1].welcome("account"); err != nil {
		t.Fatal(err)
	}
	if err := guests[2].welcome("account"); !errors.Is(err, errTooManyClients) {
		t.Errorf("one more of who has most: %v", err)
	}
	if err := guests[3].welcome("other"); err != nil {
		t.Errorf("one who has nothing: %v", err)
	}
	if err := guests[1].welcome("account"); !errors.Is(err, errGone) {
		t.Errorf("one that had to go goes on: %v", err)
	}
	e.check("in the end", 0, 0, 0, 2)
}

// TestLineIsFair: who comes in thousands does not stand before who comes alone.
func TestLineIsFair(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := newLine(1)
		served := make(chan string, 2000)
		join := func(g *guest) {
			if err := l.begin(g, false); err != nil {
				served <- "left"
				return
			}
			served <- g.origin
			l.end()
		}
		holder := &guest{gone: make(chan struct{})}
		if err := l.begin(holder, false); err != nil {
			t.Fatal(err)
		}
		for range 1000 {
			go join(&guest{origin: "flood", gone: make(chan struct{})})
		}
		synctest.Wait()
		leaves := &guest{origin: "impatient", gone: make(chan struct{})}
		go join(&guest{origin: "alone", gone: make(chan struct{})})
		go join(&guest{origin: "member", known: true, gone: make(chan struct{})})
		go join(leaves)
		synctest.Wait()
		close(leaves.gone)
		if got := <-served; got != "left" {
			t.Errorf("%s was served out of turn", got)
		}
		l.end()
		places := map[string]int{}
		for place := range 1002 {
			places[<-served] = place
		}
		if places["member"] > 1 {
			t.Errorf("a member was number %d", places["member"])
		}
		if places["alone"] > 100 { // one in 2^100
			t.Errorf("one who came alone was number %d", places["alone"])
		}
		synctest.Wait()
		if l.free != 1 || len(l.waiting[0].origins)+len(l.waiting[1].origins) != 0 {
			t.Errorf("%d free, %v", l.free, l.waiting)
		}
	})
}
