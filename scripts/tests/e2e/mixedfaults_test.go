package e2e

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"flag"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/scripts/daemons"
)

var (
	mixedSeed   = flag.Uint64("mixed.seed", 1, "seed of TestMixedFaults")
	mixedRounds = flag.Int("mixed.rounds", 3, "its rounds; each six have every kind of fault")
	mixedGap    = flag.Duration("mixed.gap", patience*5*time.Second, "the longest gap that it accepts; give 5s on a quiet machine")
)

const (
	requestInterval = 50 * time.Millisecond
	// steadyRequests successes in a row show that the site works, and restRequests that nothing changes any more.
	steadyRequests, restRequests = 20, 60
)

// mixedFault starts on the i-th machine, and returns what ends it.
type mixedFault struct {
	name  string
	start func(t *testing.T, c *testCluster, i int, random *rand.Rand) (end func())
}

var mixedFaults = []mixedFault{
	{"unplug", func(t *testing.T, c *testCluster, i int, _ *rand.Rand) func() {
		noError(t, c.servers[i].Unplug())
		return func() { noError(t, c.servers[i].Plug()) }
	}},
	{"freeze", func(t *testing.T, c *testCluster, i int, _ *rand.Rand) func() { return c.stopProcesses(t, i) }},
	{"pause", func(t *testing.T, c *testCluster, i int, _ *rand.Rand) func() { // as of a VM: the kernel is silent too
		noError(t, c.servers[i].Unplug())
		resume := c.stopProcesses(t, i)
		return func() { noError(t, c.servers[i].Plug()); resume() }
	}},
	{"reboot", func(t *testing.T, c *testCluster, i int, _ *rand.Rand) func() {
		server, agent := c.servers[i], c.workers[i]
		noError(t, errors.Join(agent.PowerOff(), server.Daemon.Kill()))
		return func() {
			noError(t, powerOn(agent))
			server.Machine, server.Daemon.Machine = agent.Machine, agent.Machine
			noError(t, server.Daemon.Start())
		}
	}},
	{"one-way loss", func(t *testing.T, c *testCluster, i int, random *rand.Rand) func() { // visitors still reach the victim
		outbound := random.IntN(2) == 0
		t.Logf("what is lost is outbound: %v", outbound)
		drop := func(drop bool) {
			for _, peer := range slices.Concat(c.servers[:i], c.servers[i+1:]) {
				from, to := peer, c.servers[i]
				if outbound {
					from, to = to, from
				}
				noError(t, from.Drop(to.IP, drop))
			}
		}
		drop(true)
		return func() { drop(false) }
	}},
	{"stopped agent", func(t *testing.T, c *testCluster, i int, random *rand.Rand) func() {
		agent, signal := c.workers[i].Daemon, []syscall.Signal{syscall.SIGTERM, syscall.SIGKILL}[random.IntN(2)]
		t.Logf("the agent is %v", signal)
		noError(t, agent.Signal(signal))
		return func() {
			_, err := agent.ExitCode(time.Minute)
			noError(t, errors.Join(err, agent.Start()))
		}
	}},
}

// stopProcesses sends SIGSTOP to all that Shepherd runs on the i-th machine.
func (c *testCluster) stopProcesses(t *testing.T, i int) (resume func()) {
	own := []int{c.servers[i].Daemon.PID(), c.workers[i].Daemon.PID()}
	signalAll(t, own, syscall.SIGSTOP)
	pids, err := nodeProcesses(c.workers[i])
	noError(t, err)
	signalAll(t, pids, syscall.SIGSTOP)
	return func() { signalAll(t, append(pids, own...), syscall.SIGCONT) }
}

// pageView is one request of a visitor. Its end is zero while it is in flight.
type pageView struct {
	sent, ended time.Time
	pod         string
	err         error
}

// audience requests https://shop.internal at the VIP, each time over a new connection.
type audience struct {
	mu    sync.Mutex
	views []pageView
}

func startAudience(t *testing.T, c *testCluster) *audience {
	secret, err := c.client.CoreV1().Secrets("default").Get(t.Context(), "shop.internal-tls", metav1.GetOptions{})
	noError(t, err)
	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(secret.Data["ca.crt"])
	const timeout = 5 * time.Second
	client := &http.Client{Timeout: timeout, Transport: &http.Transport{DisableKeepAlives: true, TLSHandshakeTimeout: timeout,
		TLSClientConfig: &tls.Config{RootCAs: roots, CurvePreferences: []tls.CurveID{tls.X25519}},
		DialContext: func(ctx context.Context, network, _ string) (net.Conn, error) {
			ctx, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()
			return c.desk.Dial(ctx, network, shopVIP+":443")
		}}}
	a := &audience{}
	var requests sync.WaitGroup
	t.Cleanup(requests.Wait)
	requests.Go(func() {
		for tick := time.Tick(requestInterval); t.Context().Err() == nil; <-tick {
			a.mu.Lock()
			i := len(a.views)
			a.views = append(a.views, pageView{sent: time.Now()})
			a.mu.Unlock()
			requests.Go(func() {
				pod, err := viewPage(client)
				a.mu.Lock()
				defer a.mu.Unlock()
				a.views[i].ended, a.views[i].pod, a.views[i].err = time.Now(), pod, err
			})
		}
	})
	return a
}

func viewPage(client *http.Client) (pod string, err error) {
	resp, err := client.Get("https://shop.internal/")
	if err != nil {
		return "", err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if resp.StatusCode != http.StatusOK {
		return "", fmt.Errorf("%s: %s", resp.Status, body)
	}
	pod, _, _ = strings.Cut(string(body), " ")
	return pod, err
}

// since returns the requests from a time on, up to the first that is in flight.
func (a *audience) since(from time.Time) (views []pageView) {
	a.mu.Lock()
	defer a.mu.Unlock()
	for _, v := range a.views {
		if v.sent.Before(from) {
			continue
		}
		if v.ended.IsZero() {
			break
		}
		views = append(views, v)
	}
	return views
}

// awaitSteady waits until the latest requests, all sent after a time, have succeeded.
func (a *audience) awaitSteady(t *testing.T, c *testCluster, what string, from time.Time) {
	t.Helper()
	c.await(t, 15*time.Second, what, func(context.Context) error {
		views := a.since(from)
		if len(views) < steadyRequests {
			return fmt.Errorf("only %d requests have ended", len(views))
		}
		for _, v := range views[len(views)-steadyRequests:] {
			if v.err != nil {
				return v.err
			}
		}
		return nil
	})
}

// longestGap is the longest time without a response, and when it began.
func longestGap(from time.Time, views []pageView) (longest time.Duration, began time.Time, failed []pageView) {
	ends := []time.Time{from}
	for _, v := range views {
		if v.err == nil {
			ends = append(ends, v.ended)
		} else {
			failed = append(failed, v)
		}
	}
	slices.SortFunc(ends, time.Time.Compare)
	for i := 1; i < len(ends); i++ {
		if gap := ends[i].Sub(ends[i-1]); gap > longest {
			longest, began = gap, ends[i-1]
		}
	}
	return longest, began, failed
}

// soleOwner returns the VIP's owner if its machine has the address, and no other has.
func (c *testCluster) soleOwner(ctx context.Context) (string, error) {
	owner, err := c.shopOwner(ctx)
	if err != nil {
		return "", err
	}
	holders, err := (&vipLab{testCluster: c}).holdersOf(shopVIP)
	if err != nil {
		return "", err
	}
	if !slices.Equal(holders, []string{owner}) {
		return "", fmt.Errorf("the owner is %q, and %v have the address", owner, holders)
	}
	return owner, nil
}

// mixedRun is the state of TestMixedFaults between its rounds.
type mixedRun struct {
	*testCluster
	admin    *clientProgram
	audience *audience
	replicas int
	pods     []string
	owner    string
}

// podVersion is the name of a pod's ReplicaSet.
func podVersion(pod string) string { return pod[:max(strings.LastIndex(pod, "-"), 0)] }

// TestMixedFaults loses one machine after another in different ways, while the site is deployed and
// scaled, and judges as a visitor does. The seed fixes the choices, but not the timing.
//
//gate:release outages
func TestMixedFaults(t *testing.T) {
	c, admin := shopCluster(t)
	m := &mixedRun{testCluster: c, admin: admin, replicas: 3, audience: startAudience(t, c)}
	c.awaitPeers(t)
	m.settle(t)
	var order []int
	for round := range *mixedRounds {
		random := rand.New(rand.NewPCG(*mixedSeed, uint64(round)))
		if len(order) == 0 {
			order = random.Perm(len(mixedFaults))
		}
		fault := mixedFaults[order[0]]
		order = order[1:]
		if !t.Run(fmt.Sprint(round+1, " ", fault.name), func(t *testing.T) { m.round(t, fault, random) }) {
			for _, s := range c.servers {
				t.Logf("the log of the server %s ends with\n%s", s.Name, s.Daemon.Tail(40))
			}
			t.Fatalf("to repeat: -run TestMixedFaults -mixed.seed=%d -mixed.rounds=%d", *mixedSeed, round+1)
		}
	}
}

func (m *mixedRun) round(t *testing.T, fault mixedFault, random *rand.Rand) {
	// The owner is the victim in three of five rounds.
	victim := (slices.IndexFunc(m.servers, func(h *daemons.Host) bool { return h.Name == m.owner }) + max(random.IntN(5)-2, 0)) % len(m.servers)
	change := []string{"set", "env", "deployment/web", fmt.Sprint("VERSION=", random.Uint32())}
	deploys := random.IntN(2) == 0
	if !deploys {
		m.replicas = 2 + (m.replicas-1+random.IntN(3))%4 // another number from 2 to 5
		change = []string{"scale", "deployment/web", fmt.Sprint("--replicas=", m.replicas)}
	}
	changesFirst, least := random.IntN(2) == 0, time.Duration(2000+random.IntN(8000))*time.Millisecond
	t.Logf("%s of %s for %v or more; %s owns the VIP; %v, before the fault: %v", fault.name, m.servers[victim].Name, least, m.owner, change, changesFirst)
	apply := func() {
		m.await(t, 20*time.Second, "the change", func(context.Context) error {
			if out, code := m.admin.try(t, "", append(change, "--request-timeout=10s")...); code != 0 {
				return errors.New(out)
			}
			return nil
		})
	}

	old, began := podVersion(m.pods[0]), time.Now()
	if changesFirst {
		apply()
	}
	end := fault.start(t, m.testCluster, victim, random)
	hit := time.Now()
	if !changesFirst {
		apply()
	}
	m.audience.awaitSteady(t, m.testCluster, "the site, while the fault lasts", hit.Add(least-steadyRequests*requestInterval))
	ended := time.Now()
	end()
	m.settle(t)

	views, current := m.audience.since(began), podVersion(m.pods[0])
	gap, gapBegan, failed := longestGap(began, views)
	t.Logf("the fault lasted %v; the longest gap was %v, from %v on; %d of %d requests failed", ended.Sub(hit), gap, gapBegan.Sub(hit), len(failed), len(views))
	if len(failed) > 0 {
		last := failed[len(failed)-1]
		t.Logf("the last one began at %v: %v", last.sent.Sub(hit), last.err)
	}
	if gap > *mixedGap {
		t.Errorf("the longest gap exceeds %v", *mixedGap)
	}
	if (current != old) != deploys {
		t.Errorf("the version was %s, and is %s", old, current)
	}
	for _, v := range views {
		if served := podVersion(v.pod); v.err == nil && served != old && served != current {
			t.Fatalf("%s responded at %v, want only %s and %s", v.pod, v.sent.Sub(hit), old, current)
		}
	}
}

// settle waits for the wanted pods and one VIP owner. From then on only those pods may respond, no
// request may fail, and nothing may move.
func (m *mixedRun) settle(t *testing.T) {
	t.Helper()
	m.pods = m.awaitShop(t, m.replicas)
	m.await(t, 20*time.Second, "one owner of the VIP", func(ctx context.Context) (err error) {
		m.owner, err = m.soleOwner(ctx)
		return err
	})
	from := time.Now()
	var views []pageView
	m.await(t, 10*time.Second, "requests to the cluster at rest", func(context.Context) error {
		if views = m.audience.since(from); len(views) < restRequests {
			return fmt.Errorf("only %d have ended", len(views))
		}
		return nil
	})
	for _, v := range views {
		if v.err != nil || !slices.Contains(m.pods, v.pod) {
			t.Fatalf("%v after the cluster came to rest: a response from %q (%v), want one of %v", v.sent.Sub(from), v.pod, v.err, m.pods)
		}
	}
	if owner, err := m.soleOwner(t.Context()); err != nil || owner != m.owner {
		t.Errorf("the VIP's owner was %s at rest, and is now %q: %v", m.owner, owner, err)
	}
	if pods, err := m.shopPods(t.Context()); err != nil || !slices.Equal(pods, m.pods) {
		t.Errorf("the pods were %v at rest, and are now %v: %v", m.pods, pods, err)
	}
}
