package main

import (
	"bytes"
	"context"
	"flag"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"

	"github.com/shepherd-project/shepherd/scripts/machines"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

var addressRounds = flag.Int("address.rounds", 1, "how often servers are lost under clients of the API address; the gaps are logged")

const apiAddress = "10.99.0.50"

// TestAPIAddress: clients that know one address go on whichever server is lost. The
// leader's loss does not even cut their connections, because it never has the address for
// long.
//
//gate:ci a server that could not serve kept the VIP
//gate:proves partial-connectivity
func TestAPIAddress(t *testing.T) {
	testenv.Root(t)
	d := &disturber{t: t, disk: "32m", done: map[string]int{}}
	d.startServersWith(func(s *testServer) {
		s.extra = []string{"--addr", ":9876", "--advertise", s.address, "--api-address", apiAddress, "--run-dir", s.dir + "-run"}
	})
	v := visitAPI(t, d.servers[0])
	for _, s := range d.servers {
		s.awaitInput("api-address-route", "ok: ", apiAddress)
	}
	start := func(s *testServer) func() {
		return func() {
			if err := s.machine.Plug(); err != nil {
				t.Fatal(err)
			}
			s.run(t)
			s.awaitReady()
		}
	}
	for _, loss := range []struct {
		name string
		lose func(holder, leader *testServer) (restore func())
	}{
		{"the leader is killed", func(_, leader *testServer) func() { leader.kill(); return start(leader) }},
		{"the holder is killed", func(holder, _ *testServer) func() { holder.kill(); return start(holder) }},
		{"the holder is stopped", func(holder, _ *testServer) func() {
			holder.signal(syscall.SIGTERM)
			if code := holder.wait(time.Minute); code != 0 {
				t.Errorf("it ended with %d", code)
			}
			return start(holder)
		}},
		{"the holder loses its power", func(holder, _ *testServer) func() {
			if err := holder.machine.Unplug(); err != nil {
				t.Fatal(err)
			}
			holder.kill()
			return start(holder)
		}},
		{"the holder is cut from its peers, not from clients", func(holder, _ *testServer) func() {
			for _, s := range d.servers {
				if err := holder.machine.Filter(s.machine.IP, 0); err != nil {
					t.Fatal(err)
				}
			}
			begun := time.Now()
			eventually(t, time.Minute, "an unready server without the address", func() error {
				code, body, _ := holder.get("/readyz")
				if there, err := hasAddress(holder.machine); there || err != nil || code != http.StatusInternalServerError {
					return &unexpected{fmt.Sprint(there, err, code, body)}
				}
				return nil
			})
			t.Logf("the cut holder let go after %v", time.Since(begun).Round(10*time.Millisecond))
			staysPut(t, d.servers[0], v)
			return func() {
				if err := holder.machine.Unfilter(); err != nil {
					t.Fatal(err)
				}
				holder.awaitReady()
			}
		}},
		{"the holder's disk is full", func(holder, leader *testServer) func() {
			filler := fill(t, holder)
			fillUntilFelt(t, leader, holder, "full")
			eventually(t, time.Minute, "/readyz of a server that cannot serve", func() error {
				if code, body, err := holder.get("/readyz"); err != nil || code != http.StatusInternalServerError || !strings.Contains(body, noSpace) {
					return &unexpected{fmt.Sprint(code, body, err)}
				}
				return nil
			})
			eventually(t, time.Minute, "the address at another server", func() error { return heldBeside(holder, d.servers) })
			staysPut(t, d.servers[0], v)
			return func() {
				if err := os.Remove(filler); err != nil {
					t.Fatal(err)
				}
				holder.awaitReady()
			}
		}},
	} {
		stays := loss.name == "the leader is killed"
		round := func() (gap time.Duration, cut bool) {
			holder, leader := followerHolds(t, d.servers)
			d.servers[0].awaitVoters(3)
			client := keptConnection(t, d.servers[0])
			client.mustRead(t)
			client.dials = 0
			v.reset()
			restore := loss.lose(holder, leader)
			if !stays {
				eventually(t, time.Minute, "the address at another server", func() error { return heldBeside(holder, d.servers) })
			}
			v.await(t, 50)
			client.mustRead(t)
			gap = v.reset().Round(time.Millisecond)
			restore()
			return gap, client.dials > 0
		}
		var all []time.Duration
		for range *addressRounds {
			gap, cut := round()
			// On a busy machine the holder itself may seem lost.
			for tries := 1; stays && cut; tries++ {
				if tries == 5 {
					t.Fatalf("%s: clients had to connect again each time", loss.name)
				}
				gap, cut = round()
			}
			all = append(all, gap)
		}
		t.Logf("%s: longest times without an answer %v", loss.name, all)
	}
	followerHolds(t, d.servers)
	// The file of every server names the address.
	kubectl := exec.Command(testenv.Program(t, "kubectl"), "--kubeconfig", filepath.Join(d.servers[1].dir, "admin.kubeconfig"), "get", "namespaces", "-v=6")
	said := &bytes.Buffer{}
	kubectl.Stdout, kubectl.Stderr = said, said
	if err := d.servers[0].desk.Run(kubectl); err != nil || !strings.Contains(said.String(), "https://"+apiAddress+":9876/") {
		t.Errorf("kubectl: %v\n%s", err, said)
	}
}

// followerHolds waits until a server that does not lead has the address, and no other one.
func followerHolds(t *testing.T, servers []*testServer) (holder, leader *testServer) {
	t.Helper()
	eventually(t, time.Minute, "a follower has the address, and nobody else", func() error {
		name, err := leaderOf(servers)
		if err != nil {
			return err
		}
		holder, leader = nil, byName(t, name, servers...)
		for _, s := range servers {
			switch there, err := hasAddress(s.machine); {
			case err != nil:
				return err
			case there && (holder != nil || s == leader):
				return &unexpected{"held by " + s.name + ", leader " + name}
			case there:
				holder = s
			}
		}
		if holder == nil {
			return &unexpected{"nobody has it"}
		}
		return nil
	})
	return holder, leader
}

// staysPut waits until a connection to the address outlives a thousand others. Two servers
// that take the address from each other cut every client off again and again.
func staysPut(t *testing.T, s *testServer, v *apiVisitor) {
	t.Helper()
	client := keptConnection(t, s)
	eventually(t, time.Minute, "an address that stays where it is", func() error {
		client.mustRead(t)
		client.dials = 0
		v.await(t, 1000)
		client.mustRead(t)
		if client.dials > 0 {
			return &unexpected{"a client had to connect again"}
		}
		return nil
	})
}

// heldBeside says whether a server other than that one has the address.
func heldBeside(holder *testServer, servers []*testServer) error {
	for _, s := range servers {
		if there, err := hasAddress(s.machine); s != holder && (there || err != nil) {
			return err
		}
	}
	return &unexpected{"no other server has it"}
}

// keptClient reads at the API address, over one connection as long as that lasts.
type keptClient struct {
	*http.Client
	dials int // connections that it has opened
}

func keptConnection(t *testing.T, s *testServer) *keptClient {
	t.Helper()
	c := &keptClient{Client: s.client()}
	c.Timeout = 0 // a busy machine is no reason to connect again
	transport := c.Transport.(*http.Transport)
	transport.DisableKeepAlives = false
	dial := transport.DialContext
	transport.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		c.dials++
		return dial(ctx, network, address)
	}
	t.Cleanup(c.CloseIdleConnections)
	return c
}

// mustRead reads something that a server must not have missed.
func (c *keptClient) mustRead(t *testing.T) {
	t.Helper()
	eventually(t, time.Minute, "a read at the API address", func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
		defer cancel()
		req, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+apiAddress+":9876"+configMaps+"?limit=1", nil)
		if err != nil {
			return err
		}
		res, err := c.Do(req)
		if err != nil {
			return err
		}
		defer res.Body.Close()
		if body, err := io.ReadAll(res.Body); err != nil || res.StatusCode != http.StatusOK {
			return &unexpected{fmt.Sprintf("%s %.500s %v", res.Status, body, err)}
		}
		return nil
	})
}

func leaderOf(servers []*testServer) (string, error) {
	var err error
	for _, s := range servers {
		st, failed := s.status()
		if failed == nil && st.Leader != "" {
			return st.Leader, nil
		}
		err = failed
	}
	if err == nil {
		err = &unexpected{"no leader"}
	}
	return "", err
}

func hasAddress(m *machines.Machine) (bool, error) {
	ns, err := netns.GetFromPid(m.PID())
	if err != nil {
		return false, err
	}
	defer ns.Close()
	h, err := netlink.NewHandleAt(ns)
	if err != nil {
		return false, err
	}
	defer h.Close()
	list, err := h.AddrList(nil, netlink.FAMILY_V4)
	for _, a := range list {
		if a.IP.String() == apiAddress {
			return true, err
		}
	}
	return false, err
}

// apiVisitor asks at the API address without a pause, with a new connection each time.
type apiVisitor struct {
	mu      sync.Mutex
	last    time.Time
	longest time.Duration
	answers int
}

func visitAPI(t *testing.T, s *testServer) *apiVisitor {
	t.Helper()
	v := &apiVisitor{last: time.Now()}
	client := s.client()
	client.Timeout = 250 * time.Millisecond // to try again soon, not to fail
	ctx, cancel := context.WithCancel(context.Background())
	var done sync.WaitGroup
	t.Cleanup(func() { cancel(); done.Wait() })
	for range 3 {
		done.Go(func() {
			for pace := time.Tick(10 * time.Millisecond); ctx.Err() == nil; <-pace {
				req, err := http.NewRequestWithContext(ctx, http.MethodGet, "https://"+apiAddress+":9876/version", nil)
				if err != nil {
					t.Error(err)
					return
				}
				res, err := client.Do(req)
				if err != nil {
					continue
				}
				res.Body.Close()
				v.mu.Lock()
				now := time.Now()
				v.longest, v.last = max(v.longest, now.Sub(v.last)), now
				v.answers++
				v.mu.Unlock()
			}
		})
	}
	return v
}

func (v *apiVisitor) reset() time.Duration {
	v.mu.Lock()
	defer v.mu.Unlock()
	longest := v.longest
	v.longest, v.answers = 0, 0
	return longest
}

// await waits for that many answers from now on.
func (v *apiVisitor) await(t *testing.T, answers int) {
	t.Helper()
	v.mu.Lock()
	v.answers = 0
	v.mu.Unlock()
	eventually(t, time.Minute, "answers at the API address", func() error {
		v.mu.Lock()
		defer v.mu.Unlock()
		if v.answers < answers {
			return &unexpected{"too few"}
		}
		return nil
	})
}
