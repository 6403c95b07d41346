// The test binary is also the proxy, whose seccomp filter is not made for the race detector.

//go:build !race

package proxysync

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/shepherd-project/shepherd/agent/ingress/proxy"
	"github.com/shepherd-project/shepherd/api/ingress/routetable"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// run starts an agent of some version.
func (n *node) run(program string) (s *Syncer, stop func()) {
	s = New(n.cfg)
	s.program = program
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { s.Run(ctx) })
	stop = func() { cancel(); wg.Wait() }
	n.t.Cleanup(stop)
	return s, stop
}

// post returns the response's body or an error's text. Go's client repeats no POST that was sent.
func (n *node) post(client *http.Client) string {
	response, err := client.Post("http://"+n.address.String(), "text/plain", strings.NewReader("!"))
	if err != nil {
		return err.Error()
	}
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	if err != nil {
		return err.Error()
	}
	return string(body)
}

var reconnecting = &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}

func (n *node) await(what string, holds func() bool) {
	n.t.Helper()
	testenv.Eventually(n.t, what, func() error {
		if !holds() {
			return fmt.Errorf("problems: %v", n.cfg.Problems.List())
		}
		return nil
	})
}

// awaitProxy waits for a serving proxy other than the one with that PID.
func (n *node) awaitProxy(s *Syncer, other int) (p *process) {
	n.t.Helper()
	n.await("a proxy serves", func() bool {
		s.mu.Lock()
		defer s.mu.Unlock()
		p = s.serving
		return p != nil && p.pid != other && s.ports[0].Err == nil
	})
	return p
}

func (n *node) awaitExit(p *process) {
	n.t.Helper()
	n.await("the proxy has exited", func() bool { return p.handle.Signal(syscall.Signal(0)) != nil })
}

func (n *node) wantBody(client *http.Client, want string) {
	n.t.Helper()
	if got := n.post(client); got != want {
		n.t.Fatalf("response = %.200q, want %q", got, want)
	}
}

func (n *node) wantProxyPorts(want int32) {
	n.t.Helper()
	if got := n.network.ports.Load(); got != want {
		n.t.Fatalf("proxy ports = %d, want %d", got, want)
	}
}

func (n *node) wantProblems(causes ...string) {
	n.t.Helper()
	var got []string
	for _, p := range n.cfg.Problems.List() {
		got = append(got, p.Cause)
	}
	if !slices.Equal(got, causes) {
		n.t.Fatalf("problems = %q, want %q", got, causes)
	}
}

func (n *node) wantPortError(s *Syncer, want error) {
	n.t.Helper()
	if got := s.Ports(); len(got) != 1 || !errors.Is(got[0].Err, want) {
		n.t.Fatalf("ports = %v, want one with the error %v", got, want)
	}
}

// Why the port of a node is not served.
const (
	usedByProgram = "TCP port 18033 is in use by another program, which `ss -ltnp sport = :18033` names"
	usedByPod     = "TCP port 18033 is in use as the hostPort of a pod, or by a LoadBalancer Service"
)

func TestProxyLifecycle(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	squatter, err := net.Listen("tcp", n.address.String())
	if err != nil {
		t.Fatal(err)
	}
	s, stop := n.run("v1")
	s.Set(n.table(says("one")))
	n.await("the port is reported", func() bool { ports := s.Ports(); return len(ports) == 1 && ports[0].InUse })
	n.wantProblems(usedByProgram)
	n.wantProxyPorts(0)
	squatter.Close()
	first := n.awaitProxy(s, 0)
	n.wantBody(reconnecting, "one")
	n.wantProblems()
	n.wantProxyPorts(1)
	status, _ := os.ReadFile(fmt.Sprintf("/proc/%d/status", first.pid))
	for _, line := range []string{fmt.Sprintf("Uid:\t%d\t%[1]d\t%[1]d\t%[1]d", proxy.User), "CapPrm:\t0000000000000000", "Seccomp:\t2", "Name:\t" + proxy.Name} {
		if !slices.Contains(strings.Split(string(status), "\n"), line) {
			t.Errorf("the proxy's status lacks the line %q:\n%s", line, status)
		}
	}
	n.await("the request is logged", func() bool {
		log := httptest.NewRecorder()
		s.ServeLog(log, nil)
		return strings.Contains(log.Body.String(), `"status":200`)
	})
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(s)
	families, err := registry.Gather()
	var requests float64
	for _, family := range families {
		if family.GetName() == "shepherd_ingress_requests_total" {
			for _, metric := range family.Metric {
				requests += metric.GetCounter().GetValue()
			}
		}
	}
	if err != nil || requests != 1 {
		t.Errorf("counted requests = %v, %v, want 1", requests, err)
	}

	s.Set(n.table(says(strings.Repeat("x", maxTableBytes))))
	n.await("the port is reported as frozen", func() bool { return s.Ports()[0].Frozen })
	n.wantPortError(s, nil)
	memory, err := memoryLimit()
	if err != nil {
		t.Fatal(err)
	}
	n.wantProblems(fmt.Sprintf("the ingress proxy is not up to date: the routing table exceeds the limit of %d MiB, so the previous one stays: remove very large Ingresses or routes", tableBudget(memory)>>20))

	stop()
	n.wantBody(reconnecting, "one")
	n.network.ports.Store(0)
	s, _ = n.run("v1") // without a server, so without Set
	n.wantProxyPorts(1)
	if adopted := n.awaitProxy(s, 0); adopted.pid != first.pid {
		t.Fatal("an agent of the same version replaced the proxy")
	}
	if err := first.handle.Kill(); err != nil {
		t.Fatal(err)
	}
	n.awaitExit(first)
	n.wantBody(reconnecting, "one") // it waits in the socket's backlog
	second := n.awaitProxy(s, first.pid)

	s.Set(&routetable.Table{Version: routetable.Version})
	n.awaitExit(second)
	// A child that another test has forked holds a copy of the socket until its execve.
	n.await("connections are refused", func() bool { return strings.Contains(n.post(reconnecting), "connection refused") })
	n.await("the keys are gone", func() bool { _, err := os.Stat(s.savedPath()); return err != nil })

	n.network.hostPort.Store(uint32(n.address.Port()))
	s.Set(n.table(says("two")))
	n.await("the hostPort is reported", func() bool { ports := s.Ports(); return len(ports) == 1 && ports[0].InUse })
	n.wantProblems(usedByPod)
}

func TestAProxyThatCannotStartHasNoSockets(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	obstacle := filepath.Join(n.cfg.Dir, "crash.log")
	if err := os.MkdirAll(obstacle, 0o700); err != nil {
		t.Fatal(err)
	}
	s, _ := n.run("v1")
	s.Set(n.table(says("one")))
	n.await("the sockets are closed", func() bool { return len(s.Ports()) == 1 && n.network.ports.Load() == 0 })
	n.wantPortError(s, syscall.EISDIR)
	if err := os.Remove(obstacle); err != nil {
		t.Fatal(err)
	}
	n.awaitProxy(s, 0)
	n.wantBody(reconnecting, "one")
}

func TestPortsOfOthers(t *testing.T) {
	n := newNode(t)
	n.cfg.PortWait = time.Hour
	s, listeners, port := New(n.cfg), n.table(says("one")).Listeners, n.address.Port()
	defer s.open(nil)
	want := func(refusal string, sockets int) {
		t.Helper()
		s.open(listeners)
		if got := fmt.Sprint(s.refused[port]); got != refusal || len(s.sockets) != sockets {
			t.Fatalf("refusal = %q with %d sockets, want %q with %d", got, len(s.sockets), refusal, sockets)
		}
	}
	for range 2 { // the program restarts
		other, err := net.Listen("tcp", n.address.String())
		if err != nil {
			t.Fatal(err)
		}
		want(usedByProgram, 0)
		other.Close()
		want("TCP port 18033 was in use by another program, which may be restarting: the proxy takes it once it has been free for 1h0m0s", 0)
	}
	s.others.seen[port] = time.Now().Add(-time.Hour)
	want("<nil>", 1)
	n.network.hostPort.Store(uint32(port))
	want(usedByPod, 1)
}

func TestATableThatWasNeverAdmittedIsReported(t *testing.T) {
	n := newNode(t)
	s := New(n.cfg)
	s.Set(n.table(says(strings.Repeat("x", maxTableBytes))))
	s.sync(t.Context())
	n.wantPortError(s, errTooLarge)
}

func TestUpgradeDropsNoRequest(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	n.cfg.LogDir = os.DevNull + "/log" // it cannot be created, which must not stop the proxy
	backend := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { fmt.Fprint(w, "web") }))
	defer backend.Close()
	table := n.table(routetable.Rule{Targets: []routetable.Target{{Backend: "web", Weight: 1}}})
	endpoint := routetable.Endpoint{Address: netip.MustParseAddrPort(backend.Listener.Addr().String()), Ready: true}
	table.Backends.Set("web", routetable.Backend{Endpoints: []routetable.Endpoint{endpoint}})
	s, stop := n.run("v1")
	s.Set(table)
	old := n.awaitProxy(s, 0)
	idle := &http.Client{Transport: &http.Transport{}}
	n.wantBody(idle, "web")

	h2c := &http.Transport{Protocols: &http.Protocols{}}
	h2c.Protocols.SetUnencryptedHTTP2(true)
	ctx, endLoad := context.WithCancel(t.Context())
	var load sync.WaitGroup
	defer load.Wait()
	defer endLoad()
	for _, client := range []*http.Client{reconnecting, {Transport: &http.Transport{}}, {Transport: h2c}} {
		load.Go(func() {
			defer client.CloseIdleConnections()
			for tick := time.Tick(2 * time.Millisecond); ctx.Err() == nil; <-tick {
				if got := n.post(client); got != "web" && got != "new" {
					t.Errorf("a request failed: %s", got)
					return
				}
			}
		})
	}
	stop()
	s, _ = n.run("v2")
	n.awaitProxy(s, old.pid)
	s.Set(n.table(says("new")))
	n.await("the table has gone to all proxies, and is saved", func() bool {
		saved, _ := os.ReadFile(s.savedPath())
		return strings.Contains(string(saved), `"new"`)
	})
	if old.handle.Signal(syscall.Signal(0)) != nil {
		t.Error("the old proxy has exited while it had a connection")
	}
	n.wantBody(idle, "new")
	n.awaitExit(old)
}

func TestSavedTableIsNotUsedAfterAReboot(t *testing.T) {
	n := newNode(t)
	s := New(n.cfg)
	s.save(n.table(says("one")))
	if New(n.cfg).table == nil {
		t.Fatal("the table was not loaded in the same boot")
	}
	saved, _ := os.ReadFile(s.savedPath())
	if err := os.WriteFile(s.savedPath(), []byte(strings.Replace(string(saved), `"bootID":"`, `"bootID":"other`, 1)), 0o600); err != nil {
		t.Fatal(err)
	}
	if New(n.cfg).table != nil {
		t.Error("the table of another boot was loaded")
	}
}

func TestTheNextAgentUndoesNoRouteChange(t *testing.T) {
	t.Parallel()
	n := newNode(t)
	s := New(n.cfg)
	defer s.release()
	for _, body := range []string{"open", "refused"} {
		s.Set(n.table(says(body)))
		s.sync(t.Context())
	}
	if got := New(n.cfg).table.Listeners[0].Hosts[0].Rules[0].Response.Body; got != "refused" {
		t.Errorf("after a crash, the next agent serves %q", got)
	}
}
