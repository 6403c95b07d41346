package survey

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/go-hclog"
	"golang.org/x/sys/unix"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cluster/server"
	"github.com/shepherd-project/shepherd/cluster/simnet"
	"github.com/shepherd-project/shepherd/fsm"
)

// host is one machine. Its directory holds the data directory, and has the attributes that a file backup leaves out.
type host struct {
	name, address, dir string

	tune   func(*server.Config)          // may be nil
	server atomic.Pointer[server.Server] // nil until the server has started
	stop   func()                        // nil while the machine is off
}

func (h *host) dataDir() string { return filepath.Join(h.dir, "data") }

// site is whole servers with real files, on a simulated network and in simulated time.
type site struct {
	*testing.T
	net    *simnet.Net
	hosts  []*host
	copies string // the directory with the machines' snapshots
}

// reserveAddresses returns loopback addresses that refuse connections, because a recovery probes the real network.
func reserveAddresses(t *testing.T, count int) (addresses []string) {
	s := site{T: t}
	for range count {
		socket, err := unix.Socket(unix.AF_INET, unix.SOCK_STREAM|unix.SOCK_CLOEXEC, 0)
		s.must(err)
		t.Cleanup(func() { s.must(unix.Close(socket)) })
		s.must(unix.Bind(socket, &unix.SockaddrInet4{Addr: [4]byte{127, 0, 0, 1}}))
		name, err := unix.Getsockname(socket)
		s.must(err)
		addresses = append(addresses, fmt.Sprint("127.0.0.1:", name.(*unix.SockaddrInet4).Port))
	}
	return addresses
}

func newSite(t *testing.T, root string, addresses []string) *site {
	s := &site{T: t, net: simnet.New(1), copies: filepath.Join(root, "copies")}
	for i, address := range addresses {
		name := fmt.Sprint("s", i+1)
		s.hosts = append(s.hosts, &host{name: name, address: address, dir: filepath.Join(root, name)})
	}
	t.Cleanup(func() {
		s.kill(s.hosts...)
		time.Sleep(2 * time.Minute) // idle connections end
	})
	return s
}

func (s *site) must(err error) {
	s.Helper()
	if err != nil {
		s.Fatal(err)
	}
}

func (s *site) dialer(from string) join.Dial {
	return func(ctx context.Context, _, to string) (net.Conn, error) { return s.net.Dial(ctx, "tcp", from, to) }
}

// start boots a machine. With an empty data directory, its server joins with the token of via, or else bootstraps.
func (s *site) start(h, via *host) {
	cfg := server.DefaultConfig()
	cfg.DataDir, cfg.Name, cfg.Advertise = h.dataDir(), h.name, h.address
	cfg.Dial = s.dialer(h.address)
	cfg.Listen = func(context.Context) (net.Listener, error) { return s.net.Listen("tcp", h.address), nil }
	cfg.Exit = func(reason error) { s.Errorf("%s exits: %v", h.name, reason) }
	cfg.Bootstrap = via == nil
	if via != nil {
		cfg.Join = []string{via.address}
		cfg.TokenFile = join.TokenPath(via.dataDir(), pki.RoleServer)
	}
	if level := hclog.LevelFromString(os.Getenv("SHEPHERD_TEST_LOG")); level != hclog.NoLevel {
		cfg.Logger = hclog.New(&hclog.LoggerOptions{Name: h.name, Level: level, TimeFormat: "04:05.000"})
	}
	if h.tune != nil {
		h.tune(&cfg)
	}
	ctx, cancel := context.WithCancel(context.Background())
	ended := make(chan struct{})
	h.stop = func() {
		cancel()
		<-ended
	}
	go func() {
		defer close(ended)
		started, err := server.Start(ctx, cfg)
		if err == nil {
			h.server.Store(started)
			<-ctx.Done()
			err = started.Stop()
		}
		if err != nil && !errors.Is(err, context.Canceled) {
			s.Logf("%s has ended: %v", h.name, err)
		}
	}()
}

// kill ends servers at one instant. They are cut off first, so that none can hand anything over.
func (s *site) kill(hosts ...*host) {
	for _, h := range hosts {
		s.net.Crash(h.address)
	}
	for _, h := range hosts {
		if h.stop != nil {
			h.stop()
		}
		h.stop = nil
		h.server.Store(nil)
	}
}

func (s *site) copyOf(h *host, age int) string {
	return filepath.Join(s.copies, fmt.Sprint(h.name, "-", age))
}

func (s *site) copyFiles(from, to string) {
	s.must(os.RemoveAll(to))
	s.must(os.CopyFS(to, os.DirFS(from)))
}

// copyMachine copies the files and the extended attributes.
func (s *site) copyMachine(from, to string) {
	s.copyFiles(from, to)
	buffer := make([]byte, 4096)
	for _, dir := range []string{"/", "/data"} {
		size, err := unix.Listxattr(from+dir, buffer)
		s.must(err)
		for name := range strings.SplitSeq(string(buffer[:size]), "\x00") {
			if strings.HasPrefix(name, "user.") {
				size, err = unix.Getxattr(from+dir, name, buffer)
				s.must(err)
				s.must(unix.Setxattr(to+dir, name, buffer[:size], 0))
			}
		}
	}
}

// within reports whether the condition comes true in that much simulated time.
func within(d time.Duration, condition func() bool) bool {
	for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
		if condition() {
			return true
		}
	}
	return false
}

func (s *site) leader() *host {
	for _, h := range s.hosts {
		if started := h.server.Load(); started != nil {
			if _, leads := started.Node().Leadership(); leads {
				return h
			}
		}
	}
	return nil
}

// serves reports whether every machine that is on is a voter with a current state.
func (s *site) serves() bool {
	return s.leader() != nil && !slices.ContainsFunc(s.hosts, func(h *host) bool {
		started := h.server.Load()
		if started == nil {
			return h.stop != nil
		}
		node := started.Node()
		isVoter := func(m wire.Member) bool { return m.ID == node.ID() && m.Role != wire.RoleNonvoter }
		return node.CanServe() != nil || !slices.ContainsFunc(node.Status(s.Context()).Members, isVoter)
	})
}

func (s *site) awaitService() {
	s.Helper()
	if !within(time.Minute, s.serves) {
		s.Fatalf("not all servers serve: %+v", s.status().ClusterStatus)
	}
}

func keyOf(write string) fsm.Key { return fsm.Key{Resource: "writes.test", Name: write} }

// write returns when the write is acknowledged, and the servers have seen it on each other.
func (s *site) write(name string) {
	s.Helper()
	acknowledged := within(time.Minute, func() bool {
		leader := s.leader()
		if leader == nil {
			return false
		}
		node := leader.server.Load().Node()
		term, _ := node.Leadership()
		create := fsm.Op{Verb: fsm.Create, Key: keyOf(name), UID: name, Data: []byte("{}")}
		_, err := node.Propose(s.Context(), fsm.Command{Term: term, Ops: []fsm.Op{create}})
		return err == nil && s.has(leader, name)
	})
	if !acknowledged {
		s.Fatalf("write %s was not acknowledged", name)
	}
	time.Sleep(600 * time.Millisecond)
}

func (s *site) has(h *host, write string) bool {
	return h.server.Load().Store().View().Get(keyOf(write)) != nil
}

// status is what `sheepctl cluster status` shows.
func (s *site) status() *Result {
	s.Helper()
	config, err := clientcmd.BuildConfigFromFlags("", filepath.Join(s.copyOf(s.hosts[0], 1), "data", "admin.kubeconfig"))
	s.must(err)
	config.Dial = s.dialer("desk:1")
	config.Proxy = func(*http.Request) (*url.URL, error) { return nil, nil }
	cluster := Cluster{Config: config}
	for _, h := range s.hosts {
		cluster.URLs = append(cluster.URLs, "https://"+h.address)
	}
	result, err := cluster.Ask(s.Context())
	s.must(err)
	return result
}
