package main

import (
	"context"
	"crypto/tls"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/fsm"
	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/machines"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// asDaemon makes this test's program be the daemon.
const asDaemon = "SHEPHERD_TEST_DAEMON"

func TestMain(m *testing.M) {
	if os.Getenv(asDaemon) != "" {
		if os.Getenv(ownNetwork) != "" {
			loopbackUp()
		}
		if text := os.Getenv(asBuild); text != "" {
			commandLevel = buildLevel(text)
		}
		if path := os.Getenv(clockFile); path != "" {
			wallClock = clockFrom(path)
		}
		main()
	}
	code := m.Run()
	if programs.dir != "" {
		if err := os.RemoveAll(programs.dir); err != nil {
			fmt.Fprintln(os.Stderr, err)
			code = max(code, 1)
		}
	}
	os.Exit(code)
}

// asBuild is the command level of the build that the daemon is to be.
const asBuild = "SHEPHERD_TEST_LEVEL"

func buildLevel(text string) uint8 {
	level, err := strconv.ParseUint(text, 10, 8)
	if err != nil {
		fmt.Fprintln(os.Stderr, asBuild+":", err)
		os.Exit(3)
	}
	return uint8(level)
}

// ownNetwork says that the daemon was started in a network of its own.
const ownNetwork = "SHEPHERD_TEST_NETWORK"

func loopbackUp() {
	link, err := netlink.LinkByName("lo")
	if err == nil {
		err = netlink.LinkSetUp(link)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, "loopback:", err)
		os.Exit(3)
	}
}

// process is one daemon, started once.
type process struct {
	*daemons.Daemon
	t   *testing.T
	out output
}

// output is a file with what a process says.
type output string

func (o output) String() string {
	text, err := os.ReadFile(string(o))
	if err != nil {
		return err.Error()
	}
	return string(text)
}

// forget drops what was written.
func (o output) forget() error { return os.Truncate(string(o), 0) }

func start(t *testing.T, change func(*exec.Cmd), args ...string) *process {
	t.Helper()
	return startOn(t, nil, change, args...)
}

// startOn is start on a machine of a lab; nil is this one.
func startOn(t *testing.T, machine *machines.Machine, change func(*exec.Cmd), args ...string) *process {
	t.Helper()
	testenv.Long(t)
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	log := filepath.Join(t.TempDir(), "log")
	p := &process{t: t, out: output(log), Daemon: &daemons.Daemon{Path: self, Args: args, Machine: machine, Log: log, Change: func(cmd *exec.Cmd) {
		cmd.Env = append(os.Environ(), asDaemon+"=1")
		if change != nil {
			change(cmd)
		}
	}}}
	if err := p.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		p.kill()
		if t.Failed() {
			t.Logf("%s:\n%s", strings.Join(args, " "), p.out)
		}
	})
	return p
}

func (p *process) kill() {
	p.t.Helper()
	if err := p.Kill(); err != nil {
		p.t.Error(err)
	}
}

// patience is how many times longer than on a quiet machine anything may take: a busy one
// makes tests slow, not red.
const patience = 5

// wait returns the exit code.
func (p *process) wait(within time.Duration) int {
	p.t.Helper()
	code, err := p.ExitCode(patience * within)
	if err != nil {
		p.t.Fatalf("%v:\n%s", err, p.out)
	}
	return code
}

func (p *process) signal(sig os.Signal) {
	p.t.Helper()
	if err := p.Signal(sig); err != nil {
		p.t.Fatal(err)
	}
}

// eventually polls what cannot be waited for across processes.
func eventually(t *testing.T, within time.Duration, what string, f func() error) {
	t.Helper()
	if err := testenv.Poll(patience*within, func(context.Context) error { return f() }); err != nil {
		t.Fatalf("%s: %v", what, err)
	}
}

// testServer is a daemon in server mode with its directory and address.
type testServer struct {
	*process
	name, dir, address string
	extra              []string // arguments of every run

	machine *machines.Machine // where it runs; nil: here
	desk    *machines.Machine // from where it is asked; nil: from here
}

// dial is how the server is reached.
func (s *testServer) dial() func(ctx context.Context, network, address string) (net.Conn, error) {
	return s.desk.Dial
}

func freeAddress(t *testing.T) string {
	t.Helper()
	address, err := daemons.FreeAddress()
	if err != nil {
		t.Fatal(err)
	}
	return address
}

func newServer(t *testing.T, name string) *testServer {
	t.Helper()
	return &testServer{name: name, dir: filepath.Join(t.TempDir(), name), address: freeAddress(t)}
}

// run starts the daemon on its directory.
func (s *testServer) run(t *testing.T, args ...string) *testServer {
	t.Helper()
	return s.runBuild(t, fsm.Level, args...)
}

// runBuild is run with a build of that command level.
func (s *testServer) runBuild(t *testing.T, level int, args ...string) *testServer {
	t.Helper()
	return s.runAs(t, func(cmd *exec.Cmd) { cmd.Env = append(cmd.Env, fmt.Sprintf("%s=%d", asBuild, level)) }, args...)
}

// runAs is run with a command that was changed.
func (s *testServer) runAs(t *testing.T, change func(*exec.Cmd), args ...string) *testServer {
	t.Helper()
	s.process = startOn(t, s.machine, change, append([]string{"--mode", "server", "--name", s.name, "--addr", s.address, "--data-dir", s.dir}, slices.Concat(s.extra, args)...)...)
	return s
}

func bootstrap(t *testing.T, name string) *testServer {
	t.Helper()
	s := newServer(t, name).run(t, "--bootstrap")
	s.awaitReady()
	return s
}

func (s *testServer) joinVia(t *testing.T, via *testServer) *testServer {
	t.Helper()
	s.run(t, "--join", via.address, "--token-file", via.token(pki.RoleServer))
	s.awaitReady()
	return s
}

// calmServers starts three servers, which a leads as long as nothing happens to it.
func calmServers(t *testing.T) (a, b, c *testServer) {
	t.Helper()
	a = newServer(t, "a").run(t, "--bootstrap")
	a.awaitReady()
	b, c = newServer(t, "b").joinVia(t, a), newServer(t, "c").joinVia(t, a)
	for _, s := range []*testServer{a, b, c} {
		eventually(t, 30*time.Second, "the failure detector of "+s.name, func() error {
			if n := strings.Count(s.out.String(), "state=up"); n < 2 {
				return fmt.Errorf("it is connected to %d of 2 peers", n)
			}
			return nil
		})
	}
	return a, b, c
}

func (s *testServer) token(role pki.Role) string { return join.TokenPath(s.dir, role) }

// clientset is the administrator's client-go.
func (s *testServer) clientset(t *testing.T) kubernetes.Interface {
	t.Helper()
	config, err := clientcmd.BuildConfigFromFlags("", filepath.Join(s.dir, "admin.kubeconfig"))
	if err != nil {
		t.Fatal(err)
	}
	config.QPS, config.Dial = -1, s.dial()
	client, err := kubernetes.NewForConfig(config)
	if err != nil {
		t.Fatal(err)
	}
	return client
}

// client speaks with the administrator's certificate of the server's directory.
func (s *testServer) client() *http.Client {
	s.t.Helper()
	ca, err := pki.LoadCA(filepath.Join(s.dir, "pki"))
	if err != nil {
		s.t.Fatal(err)
	}
	source, err := pki.OpenSource(filepath.Join(s.dir, "pki"), "admin")
	if err != nil {
		s.t.Fatal(err)
	}
	return &http.Client{Timeout: time.Minute, Transport: &http.Transport{ // longer than a server tries
		TLSClientConfig: pki.NewVerifier(ca, time.Now).ClientConfig(source), DisableKeepAlives: true, DialContext: s.dial(),
	}}
}

func (s *testServer) awaitReady() {
	s.t.Helper()
	client := &http.Client{Timeout: 2 * time.Second, Transport: &http.Transport{
		TLSClientConfig: &tls.Config{InsecureSkipVerify: true}, DisableKeepAlives: true, DialContext: s.dial(),
	}}
	eventually(s.t, 20*time.Second, "server "+s.name+" is not ready", func() error {
		select {
		case <-s.Done():
			s.t.Fatalf("server %s ended:\n%s", s.name, s.out)
		default:
		}
		res, err := client.Get("https://" + s.address + "/readyz")
		if err != nil {
			return err
		}
		defer res.Body.Close()
		body, err := io.ReadAll(res.Body)
		if err != nil || res.StatusCode == http.StatusOK {
			return err
		}
		return &unexpected{res.Status + ": " + string(body)}
	})
}

type unexpected struct{ what string }

func (u *unexpected) Error() string { return u.what }

// get asks the server's API as the administrator.
func (s *testServer) get(path string) (int, string, error) {
	res, err := s.client().Get("https://" + s.address + path)
	if err != nil {
		return 0, "", err
	}
	defer res.Body.Close()
	body, err := io.ReadAll(res.Body)
	return res.StatusCode, string(body), err
}

func (s *testServer) status() (st wire.ClusterStatus, err error) {
	_, body, err := s.get(wire.PathStatus)
	if err == nil {
		err = json.Unmarshal([]byte(body), &st)
	}
	return st, err
}

// awaitMembers waits until the server sees that many healthy voters.
func (s *testServer) awaitVoters(want int) wire.ClusterStatus {
	s.t.Helper()
	var st wire.ClusterStatus
	eventually(s.t, 20*time.Second, "voters", func() (err error) {
		if st, err = s.status(); err != nil {
			return err
		}
		voters := 0
		for _, m := range st.Members {
			if m.Healthy && (m.Role == wire.RoleVoter || m.Role == wire.RoleLeader) {
				voters++
			}
		}
		if voters != want || st.Leader == "" {
			text, err := json.Marshal(st)
			if err != nil {
				return err
			}
			return &unexpected{string(text)}
		}
		return nil
	})
	return st
}

// post creates a ConfigMap through the server.
func (s *testServer) post(name string) (int, string, error) {
	body := `{"apiVersion":"v1","kind":"ConfigMap","metadata":{"name":"` + name + `"}}`
	res, err := s.client().Post("https://"+s.address+"/api/v1/namespaces/default/configmaps", "application/json", strings.NewReader(body))
	if err != nil {
		return 0, "", err
	}
	defer res.Body.Close()
	out, err := io.ReadAll(res.Body)
	return res.StatusCode, string(out), err
}
