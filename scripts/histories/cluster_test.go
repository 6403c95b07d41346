package histories

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cluster/port"
	"github.com/shepherd-project/shepherd/cluster/server"
	"github.com/shepherd-project/shepherd/cluster/simnet"
	"github.com/shepherd-project/shepherd/fsm"
)

// host is one server of a simulated cluster, as the daemon runs it. Its data
// directory outlives it.
type host struct {
	name, addr, dir string
	starts          uint64

	up  atomic.Pointer[running] // nil while it is down
	off atomic.Int64            // by how much its wall clock is wrong, in nanoseconds
}

// running is a server that was started.
type running struct {
	*server.Server
	stopCh chan struct{} // closed when it is to end
	beside sync.WaitGroup
	// arrival, if set, is called with every request for an object that comes to the leader.
	arrival atomic.Pointer[func(*wire.Request)]
	// between, if set, is called before every proposal of the API.
	between atomic.Pointer[func(fsm.Command)]
	// after, if set, sees every result before the API does.
	after atomic.Pointer[func(fsm.Result)]
	// controls, if set, is called before every proposal of the controllers.
	controls atomic.Pointer[func(fsm.Command)]
}

// simulation is a cluster in a bubble.
type simulation struct {
	t     testing.TB
	net   *simnet.Net
	seed  int64
	hosts []*host
	tls   *tls.Config  // the administrator's
	desk  *http.Client // where the test itself asks
	tune  func(*server.Config)
	// with, if set, runs beside each server until its stopCh is closed.
	with func(*running)
}

// logger logs also when nothing is printed, so that a seed takes the same course with SHEPHERD_TEST_LOG=info.
func logger() hclog.Logger {
	level, output := hclog.LevelFromString(os.Getenv("SHEPHERD_TEST_LOG")), io.Writer(os.Stderr)
	if level == hclog.NoLevel {
		level, output = hclog.Info, io.Discard
	}
	return hclog.New(&hclog.LoggerOptions{Level: level, Output: output, TimeFormat: "05.000000"})
}

// simulate starts a cluster of that many voters. tune, which may be nil,
// changes what is configured.
func simulate(t testing.TB, seed int64, size int, tune func(*server.Config)) *simulation {
	t.Helper()
	s := startServers(t, seed, size, tune)
	s.poll("all servers vote", func() error {
		members := s.awaitLeader().up.Load().Node().Status(t.Context()).Members
		for _, m := range members {
			if m.Role != wire.RoleVoter && m.Role != wire.RoleLeader {
				return fmt.Errorf("%s is a %s", m.Name, m.Role)
			}
		}
		if len(members) != size {
			return fmt.Errorf("there are %d", len(members))
		}
		return nil
	})
	// From then on nobody writes but the test: all have made their tokens, and the
	// controllers what belongs to every cluster.
	s.poll("all servers are ready", func() error {
		for _, h := range s.hosts {
			if r := s.send(t.Context(), h, "GET", "/readyz", ""); r.code != http.StatusOK {
				return fmt.Errorf("%s: %d %s", h.name, r.code, r.text)
			}
		}
		return s.send(t.Context(), s.hosts[0], "GET", "/api/v1/namespaces/default", "").want(http.StatusOK)
	})
	return s
}

// startServers starts the servers one after the other, and does not wait for a cluster.
func startServers(t testing.TB, seed int64, size int, tune func(*server.Config)) *simulation {
	t.Helper()
	s := &simulation{t: t, net: simnet.New(seed), seed: seed, tune: tune}
	dir := t.TempDir() // before the cleanup below, so that it is removed after the servers have stopped
	t.Cleanup(s.stop)
	for i := range size {
		name := fmt.Sprintf("s%d", i+1)
		h := &host{name: name, addr: name + ":9876", dir: filepath.Join(dir, name)}
		s.hosts = append(s.hosts, h)
		s.start(h)
		if i == 0 {
			s.meetAdministrator(h)
		}
	}
	return s
}

// meetAdministrator waits until the first server has what others join with, and
// takes the administrator's certificate from its directory.
func (s *simulation) meetAdministrator(first *host) {
	s.t.Helper()
	s.poll("the first server's tokens", func() error {
		_, err := os.Stat(join.TokenPath(first.dir, pki.RoleServer))
		return err
	})
	ca, err := pki.LoadCA(filepath.Join(first.dir, "pki"))
	if err != nil {
		s.t.Fatal(err)
	}
	admin, err := pki.OpenSource(filepath.Join(first.dir, "pki"), "admin")
	if err != nil {
		s.t.Fatal(err)
	}
	s.tls = pki.NewVerifier(ca, time.Now).ClientConfig(admin)
	s.desk = s.client("client:1")
}

func (s *simulation) start(h *host) {
	s.t.Helper()
	cfg := server.DefaultConfig()
	cfg.DataDir, cfg.Name, cfg.Advertise = h.dir, h.name, h.addr
	if first := s.hosts[0]; h == first {
		cfg.Bootstrap = true
	} else {
		cfg.Join, cfg.TokenFile = []string{first.addr}, join.TokenPath(first.dir, pki.RoleServer)
	}
	cfg.Listen = func(context.Context) (net.Listener, error) { return s.net.Listen("tcp", h.addr), nil }
	cfg.Dial = func(ctx context.Context, _, to string) (net.Conn, error) { return s.net.Dial(ctx, "tcp", h.addr, to) }
	cfg.Wall = func() time.Time { return time.Now().Add(time.Duration(h.off.Load())) }
	cfg.Exit = func(reason error) { s.t.Errorf("%s ends its process: %v", h.name, reason) }
	cfg.Logger = logger().With("server", h.name)
	cfg.API.BookmarkInterval = 100 * time.Millisecond
	h.starts++ // what it draws must be new, after a restart too
	cfg.API.Write.Rand = rand.New(rand.NewPCG(uint64(s.seed), uint64(h.name[1])<<32+h.starts))
	up := &running{stopCh: make(chan struct{})}
	cfg.Handle, cfg.Propose = up.handle, up.propose
	if s.tune != nil {
		s.tune(&cfg)
	}
	var err error
	if up.Server, err = server.Start(s.t.Context(), cfg); err != nil {
		s.t.Fatalf("start %s: %v", h.name, err)
	}
	h.up.Store(up)
	s.accompany(up)
}

func (s *simulation) accompany(up *running) {
	if s.with != nil {
		up.beside.Go(func() { s.with(up) })
	}
}

// handle lets a test do something before the leader looks at a request.
func (u *running) handle(ctx context.Context, req *wire.Request, next func(context.Context, *wire.Request) *wire.Response) *wire.Response {
	if arrival := u.arrival.Load(); arrival != nil && !strings.HasPrefix(req.Path, wire.PathPrefix) {
		(*arrival)(req)
	}
	return next(ctx, req)
}

// propose lets a test do something between a decision and its proposal.
func (u *running) propose(ctx context.Context, cmd fsm.Command, next func(context.Context, fsm.Command) (fsm.Result, error)) (fsm.Result, error) {
	if cmd.ID == (fsm.RequestID{}) {
		if controls := u.controls.Load(); controls != nil {
			(*controls)(cmd)
		}
		return next(ctx, cmd)
	}
	if between := u.between.Load(); between != nil {
		(*between)(cmd)
	}
	result, err := next(ctx, cmd)
	if after := u.after.Load(); after != nil && err == nil {
		(*after)(result)
	}
	return result, err
}

// crash ends a server as a kill does: nobody hears of it but by the network.
func (s *simulation) crash(h *host) {
	s.t.Helper()
	if up := h.up.Swap(nil); up != nil {
		s.net.Crash(h.addr)
		s.end(h, up)
	}
}

func (s *simulation) end(h *host, up *running) {
	s.t.Helper()
	close(up.stopCh)
	up.beside.Wait()
	if err := up.Stop(); err != nil {
		s.t.Errorf("%s: %v", h.name, err)
	}
}

func (s *simulation) restart(h *host) {
	s.t.Helper()
	if h.up.Load() == nil {
		s.start(h)
	}
}

// stop ends all servers in the orderly way.
func (s *simulation) stop() {
	s.t.Helper()
	for _, h := range s.hosts {
		if up := h.up.Swap(nil); up != nil {
			s.end(h, up)
		}
	}
}

// heal makes the network and all hosts whole.
func (s *simulation) heal() {
	s.net.Heal()
	for _, h := range s.hosts {
		s.restart(h)
	}
}

// converge heals everything and waits until all replicas hold the same.
func (s *simulation) converge() {
	s.t.Helper()
	s.heal()
	s.poll("the replicas agree", func() error {
		var index uint64
		var sum [16]byte
		for i, h := range s.hosts {
			up := h.up.Load()
			if err := up.Node().Ready(); err != nil {
				return fmt.Errorf("%s: %w", h.name, err)
			}
			at, is := up.Store().Hash()
			switch {
			case i == 0:
				index, sum = at, is
			case at != index:
				return fmt.Errorf("%s is at %d, %s at %d", h.name, at, s.hosts[0].name, index)
			case is != sum:
				s.t.Fatalf("%s differs from %s at index %d", h.name, s.hosts[0].name, index)
			}
		}
		return nil
	})
}

// leader is the server that leads in the highest term, or nil.
func (s *simulation) leader() (best *host) {
	var highest uint64
	for _, h := range s.hosts {
		if up := h.up.Load(); up != nil {
			if term, leading := up.Node().Leadership(); leading && term > highest {
				best, highest = h, term
			}
		}
	}
	return best
}

func (s *simulation) awaitLeader() (h *host) {
	s.t.Helper()
	s.poll("somebody leads", func() error {
		if h = s.leader(); h == nil {
			return errors.New("nobody leads")
		}
		return nil
	})
	return h
}

// others are all hosts but one.
func (s *simulation) others(h *host) (rest []*host) {
	for _, o := range s.hosts {
		if o != h {
			rest = append(rest, o)
		}
	}
	return rest
}

func (s *simulation) addrs() (list []string) {
	for _, h := range s.hosts {
		list = append(list, h.addr)
	}
	return list
}

// poll waits until f returns nil, in simulated time.
func (s *simulation) poll(what string, f func() error) {
	s.t.Helper()
	var err error
	for end := time.Now().Add(2 * time.Minute); time.Now().Before(end); time.Sleep(5 * time.Millisecond) {
		if err = f(); err == nil {
			return
		}
	}
	s.t.Fatalf("%s: %v", what, err)
}

// elect makes a follower stand for election, as a failure detector does, and
// reports whether it was told.
func (s *simulation) elect(target *host) bool {
	up := target.up.Load()
	if up == nil || s.leader() == target {
		return false
	}
	for _, h := range s.others(target) {
		if h.up.Load() == nil || s.net.Blocked(h.addr, target.addr) || s.net.Blocked(target.addr, h.addr) {
			continue
		}
		if err := s.timeoutNow(h, target, up.Node().ID()); err == nil {
			return true
		}
	}
	return false
}

// timeoutNow speaks Raft to a server in the name of another one.
func (s *simulation) timeoutNow(from, to *host, id string) error {
	source, err := pki.OpenSource(filepath.Join(from.dir, "pki"), "server")
	if err != nil {
		return err
	}
	ca, err := pki.LoadCA(filepath.Join(from.dir, "pki"))
	if err != nil {
		return err
	}
	dialer := &port.Dialer{Source: source, Verifier: pki.NewVerifier(ca, time.Now), DialContext: func(ctx context.Context, _, addr string) (net.Conn, error) {
		return s.net.Dial(ctx, "tcp", from.addr, addr)
	}}
	transport := raft.NewNetworkTransportWithConfig(&raft.NetworkTransportConfig{
		Stream: &caller{dialer: dialer, closed: make(chan struct{})}, Timeout: time.Second, MsgpackUseNewTimeFormat: true, Logger: hclog.NewNullLogger(),
	})
	defer transport.Close()
	req := &raft.TimeoutNowRequest{RPCHeader: raft.RPCHeader{ProtocolVersion: raft.ProtocolVersionMax, ID: []byte(from.name), Addr: []byte(from.addr)}}
	return transport.TimeoutNow(raft.ServerID(id), raft.ServerAddress(to.addr), req, &raft.TimeoutNowResponse{})
}

// caller is a raft.StreamLayer that nobody calls.
type caller struct {
	dialer *port.Dialer
	closed chan struct{}
}

func (c *caller) Dial(to raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	return c.dialer.Raft(to, timeout)
}
func (c *caller) Accept() (net.Conn, error) { <-c.closed; return nil, net.ErrClosed }
func (c *caller) Close() error              { close(c.closed); return nil }
func (c *caller) Addr() net.Addr            { return &net.TCPAddr{} }

// client is the administrator's, on a host of its own. It keeps its connections,
// as real ones do, until the servers stop. When one turns out to be broken,
// net/http sends no write again by itself.
func (s *simulation) client(from string) *http.Client {
	transport := &http.Transport{
		DialContext:     func(ctx context.Context, _, to string) (net.Conn, error) { return s.net.Dial(ctx, "tcp", from, to) },
		TLSClientConfig: s.tls, MaxIdleConnsPerHost: 16,
	}
	s.t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport}
}

// send makes one request to a server.
func (s *simulation) send(ctx context.Context, h *host, method, path, body string) reply {
	req, err := http.NewRequestWithContext(ctx, method, "https://"+h.addr+path, strings.NewReader(body))
	if err != nil {
		return reply{err: err}
	}
	req.Header.Set("Content-Type", "application/json")
	if method == http.MethodPatch {
		req.Header.Set("Content-Type", "application/merge-patch+json")
	}
	return readReply(s.desk.Do(req))
}
