package nodefailure

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/nodefeature"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/plantest"
)

// machines models the agents and the network around a real controller, in steps of 50 ms.
type machines struct {
	*plantest.Cluster
	names      []string
	controller plan.Controller
	stop       func()

	off        sync.Map        // machines without power
	noServers  map[string]bool // cut from the servers
	noLeader   sync.Map        // the leader cannot connect to them
	firewall   atomic.Bool     // the leader reaches only agents, and all of them
	stopped    map[string]bool // agents
	broken     func(observer, subject string) bool
	abstain    bool // all observers do
	rebooted   bool // no observer has heard the silent machines
	lies       map[string][]wire.ProbeResult
	silentFrom map[[2]string]time.Time
	reports    map[string]wire.ProbeReport
	reported   map[string]time.Time
	changes    []string // of verdicts, as "n1 Lost"
}

func simulate(t *testing.T, n int, test func(*testing.T, *machines)) {
	plantest.Bubble(t, func(t *testing.T, c *plantest.Cluster) {
		m := &machines{Cluster: c, noServers: map[string]bool{}, stopped: map[string]bool{}, broken: func(_, _ string) bool { return false },
			silentFrom: map[[2]string]time.Time{}, reports: map[string]wire.ProbeReport{}, reported: map[string]time.Time{}, stop: func() {}}
		for i := range n {
			m.names = append(m.names, fmt.Sprint("n", i))
			plantest.Edit(c, c.ReadyNodes(m.names[i])[0], func(node *corev1.Node) {
				node.Status.Addresses = []corev1.NodeAddress{{Type: corev1.NodeInternalIP, Address: fmt.Sprint("192.0.2.", i)}}
				plantest.WithAgent(node)
			})
		}
		m.newLeader()
		defer func() { m.stop() }()
		m.run(2 * time.Second)
		test(t, m)
	})
}

func (m *machines) newLeader() {
	m.stop()
	m.Start = time.Now()
	m.controller = newController(&m.Config, m, newChecker(func(ctx context.Context, address string) bool {
		name := "n" + strings.TrimSuffix(strings.TrimPrefix(address, "192.0.2."), ":10250")
		if _, cut := m.noLeader.Load(name); cut || m.isOff(name) || m.firewall.Load() {
			<-ctx.Done()
			return false
		}
		return true
	}, func(_ context.Context, name string) bool { return m.firewall.Load() && !m.isOff(name) }))
	ctx, cancel := context.WithCancel(context.Background())
	var background sync.WaitGroup
	run := m.controller.Background
	background.Go(func() { run(ctx, func() {}) })
	m.stop = func() { cancel(); background.Wait() }
}

func (m *machines) isOff(name string) bool { _, off := m.off.Load(name); return off }

func (m *machines) cutFromServers(name string) {
	m.noServers[name] = true
	m.noLeader.Store(name, true)
}

func (m *machines) ProbeReportsChanged() <-chan struct{} { return nil }

func (m *machines) LocalAges() map[string]time.Duration { return m.World().Ages }

func (m *machines) ProbeReports() map[string]wire.ProbeReport {
	current := map[string]wire.ProbeReport{}
	for name, r := range m.reports {
		if r.Age = time.Since(m.reported[name]); len(r.Results) > 0 && r.Age < 25*time.Second {
			current[name] = r
		}
	}
	return current
}

// probe returns an agent's results.
func (m *machines) probe(name string, ring *wire.ObserverRing) (results []wire.ProbeResult) {
	for _, subject := range ring.Subjects(name) {
		pair := [2]string{name, subject}
		if !m.isOff(subject) && !m.broken(name, subject) {
			delete(m.silentFrom, pair)
			continue
		}
		if m.silentFrom[pair].IsZero() {
			m.silentFrom[pair] = time.Now()
		}
		if silence := time.Since(m.silentFrom[pair]); m.rebooted {
			if silence >= 600*time.Millisecond {
				results = append(results, wire.ProbeResult{Node: subject, State: wire.ProbeUnknown, Silence: silence})
			}
		} else if silence >= 600*time.Millisecond && !m.abstain {
			results = append(results, wire.ProbeResult{Node: subject, State: wire.ProbeFailed, Silence: silence})
		} else if silence >= 350*time.Millisecond {
			results = append(results, wire.ProbeResult{Node: subject, State: wire.ProbeSuspect, Silence: silence})
		}
	}
	return append(results, m.lies[name]...)
}

func (m *machines) run(d time.Duration) {
	for end := time.Now().Add(d); time.Now().Before(end); {
		time.Sleep(50 * time.Millisecond) // in a bubble
		synctest.Wait()
		before := m.World().AllNodes()
		ring := wire.NewObserverRing(before)
		for _, node := range before {
			name, interval := node.Name, 10*time.Second
			if m.isOff(name) || m.stopped[name] || m.noServers[name] {
				continue
			}
			if wire.VerdictOf(node) != wire.Reachable && nodefeature.SupportedAgent(node) {
				interval = time.Second
			}
			results := m.probe(name, ring)
			same := slices.EqualFunc(results, m.reports[name].Results, func(a, b wire.ProbeResult) bool { return a.Node == b.Node && a.State == b.State })
			if !same || time.Since(m.LastHeartbeat[name]) >= interval {
				m.Heartbeat(name)
				m.reports[name], m.reported[name] = wire.ProbeReport{Results: results}, time.Now()
			}
		}
		m.Plan(func(w *plan.World) (*plan.Plan, error) {
			m.controller.Gather(context.Background(), w)
			return m.controller.Plan(w)
		})
		for i, node := range m.World().AllNodes() {
			if v := wire.VerdictOf(node); v != wire.VerdictOf(before[i]) {
				m.changes = append(m.changes, node.Name+" "+string(v))
			}
		}
	}
}

// after runs for a time, and checks the verdicts that have changed in it.
func (m *machines) after(d time.Duration, want ...string) {
	m.T.Helper()
	m.changes = nil
	m.run(d)
	if !slices.Equal(m.changes, want) {
		m.T.Fatalf("in %v the verdicts became %q, want %q", d, m.changes, want)
	}
}

func TestStagesOfALostMachine(t *testing.T) {
	for _, n := range []int{2, 3, 4, 20} {
		simulate(t, n, func(t *testing.T, m *machines) {
			m.off.Store("n1", true)
			m.after(time.Second, "n1 Unreachable")
			m.after(2 * time.Second)
			m.after(time.Second, "n1 Lost")
			m.newLeader()
			m.after(30 * time.Second)
			m.off.Delete("n1")
			m.stopped["n1"] = true // it has booted, but runs no pods yet
			m.after(10 * time.Second)
			m.stopped["n1"] = false
			m.after(time.Second)
			m.after(2*time.Second, "n1 Reachable")
			m.WantEvents("NodeUnreachable", 1, "n1 does not respond")
		})
	}
}

func TestNoFalseVerdict(t *testing.T) {
	between := func(a, b string) func(_, _ string) bool {
		return func(x, y string) bool { return x == a && y == b || x == b && y == a }
	}
	lie := map[string][]wire.ProbeResult{"n0": {{Node: "n1", State: wire.ProbeFailed, Silence: time.Millisecond}, {Node: "n1", State: wire.ProbeFailed}}}
	for name, c := range map[string]struct {
		sizes []int
		fault func(*machines)
	}{
		"a stopped agent":                 {[]int{2, 3, 8}, func(m *machines) { m.stopped["n1"] = true }},
		"a leader change":                 {[]int{3}, func(m *machines) { m.stopped["n1"] = true; m.newLeader() }},
		"a worker cut from the servers":   {[]int{2, 3, 8}, func(m *machines) { m.cutFromServers("n1") }},
		"one broken link":                 {[]int{2, 3, 8}, func(m *machines) { m.broken = between("n0", "n1") }},
		"a broken link to the leader too": {[]int{2, 3, 8}, func(m *machines) { m.broken = between("n0", "n1"); m.noLeader.Store("n1", true) }},
		"a broken link, and no servers": {[]int{3, 8}, func(m *machines) {
			m.broken = between("n0", "n1")
			m.after(12 * time.Second)
			m.cutFromServers("n1")
		}},
		"a lying agent":                    {[]int{2, 3, 8}, func(m *machines) { m.lies, m.stopped["n1"] = lie, true }},
		"a lie behind firewalls":           {[]int{2}, func(m *machines) { m.lies = lie; m.firewall.Store(true) }},
		"a lie about a cut worker":         {[]int{3, 8}, func(m *machines) { m.lies = lie; m.cutFromServers("n1") }},
		"a node that begins to drop pings": {[]int{2, 3, 8}, func(m *machines) { m.broken = func(_, subject string) bool { return subject == "n1" } }},
		"a node that never replies": {[]int{2, 3, 8}, func(m *machines) {
			m.rebooted, m.broken = true, func(_, subject string) bool { return subject == "n1" }
			m.firewall.Store(true)
		}},
		"a firewall and no agent": {[]int{2}, func(m *machines) {
			m.lies, m.stopped["n1"] = map[string][]wire.ProbeResult{"n0": {{Node: "n1", State: wire.ProbeUnknown}}}, true
			m.noLeader.Store("n1", true)
		}},
		"early failover is off": {[]int{3}, func(m *machines) { m.Config.DisableEarlyFailover = true; m.off.Store("n1", true) }},
		"half of the nodes": {[]int{4, 6, 20}, func(m *machines) {
			for _, name := range m.names[:len(m.names)/2] {
				m.off.Store(name, true)
			}
		}},
		"half of the ring in one piece": {[]int{20}, func(m *machines) {
			for _, name := range wire.NewObserverRing(m.World().AllNodes()).Members()[5:15] {
				m.off.Store(name, true)
			}
		}},
	} {
		for _, n := range c.sizes {
			t.Run(fmt.Sprint(name, "/", n), func(t *testing.T) {
				simulate(t, n, func(_ *testing.T, m *machines) {
					c.fault(m)
					m.after(30 * time.Second)
				})
			})
		}
	}
}

func TestPowerCut(t *testing.T) {
	for _, n := range []int{2, 3, 20} {
		for _, late := range []bool{false, true} {
			simulate(t, n, func(_ *testing.T, m *machines) {
				m.rebooted = true
				m.off.Store("n1", true)
				m.newLeader()
				m.after(time.Second, "n1 Unreachable")
				m.after(bootTime - time.Second)
				if !late {
					m.after(2*time.Second, "n1 Lost")
					return
				}
				m.off.Delete("n1")
				m.stopped["n1"] = true // its kernel is up
				m.after(10 * time.Second)
				m.stopped["n1"] = false
				m.after(4*time.Second, "n1 Reachable")
			})
		}
	}
}

func TestTwoOfFiveAreJudged(t *testing.T) {
	simulate(t, 5, func(_ *testing.T, m *machines) {
		m.off.Store("n1", true)
		m.off.Store("n3", true)
		m.after(time.Second, "n1 Unreachable", "n3 Unreachable")
	})
}

func TestHalfOfTheNodesReturnOneByOne(t *testing.T) {
	for _, n := range []int{4, 6, 20} {
		simulate(t, n, func(_ *testing.T, m *machines) {
			half := m.names[:n/2]
			for _, name := range half {
				m.off.Store(name, true)
			}
			m.after(5 * time.Second)
			for _, name := range half {
				m.off.Delete(name)
				m.after(2 * time.Second / time.Duration(len(half)))
			}
			m.after(10 * time.Second)

			// One that stays away is judged after all.
			for _, name := range half {
				m.off.Store(name, true)
			}
			m.after(5 * time.Second)
			for _, name := range half[1:] {
				m.off.Delete(name)
			}
			m.after(returnTime+time.Second, "n0 Unreachable")
		})
	}
}

// An observer that had lost the node before its failure must not count as one that still hears it.
func TestBrokenLinksDoNotHideAFailure(t *testing.T) {
	for _, n := range []int{3, 4, 8} {
		for _, bothWays := range []bool{false, true} {
			t.Run(fmt.Sprint(n, " nodes/both ways: ", bothWays), func(t *testing.T) {
				simulate(t, n, func(_ *testing.T, m *machines) {
					cut := wire.NewObserverRing(m.World().AllNodes()).Observers("n1")[1:]
					m.broken = func(observer, subject string) bool {
						towards := subject == "n1" && slices.Contains(cut, observer)
						back := observer == "n1" && slices.Contains(cut, subject)
						return towards || (bothWays && back)
					}
					m.after(12 * time.Second)
					m.off.Store("n1", true)
					m.after(time.Second, "n1 Unreachable")
					m.after(3*time.Second, "n1 Lost")
				})
			})
		}
	}
}

// However many links broke earlier, a majority of the other observers must report the node.
func TestBrokenLinksLeaveATieWithoutVerdict(t *testing.T) {
	for _, c := range []struct{ earlier, now int }{{earlier: 1, now: 2}, {earlier: 3, now: 1}} {
		simulate(t, 8, func(_ *testing.T, m *machines) {
			observers := wire.NewObserverRing(m.World().AllNodes()).Observers("n1")
			cut := observers[:c.earlier]
			m.broken = func(observer, subject string) bool { return subject == "n1" && slices.Contains(cut, observer) }
			m.after(12 * time.Second)
			m.cutFromServers("n1")
			cut = observers[:c.earlier+c.now]
			m.after(10 * time.Second)
		})
	}
}

func TestFailureAsOthersReturn(t *testing.T) {
	simulate(t, 4, func(_ *testing.T, m *machines) {
		m.broken = func(observer, subject string) bool { return observer >= "n2" || subject >= "n2" }
		m.cutFromServers("n2")
		m.cutFromServers("n3")
		m.probe("n2", wire.NewObserverRing(m.World().AllNodes())) // their silences begin now
		m.probe("n3", wire.NewObserverRing(m.World().AllNodes()))
		m.after(2 * time.Second)

		m.broken = func(_, _ string) bool { return false }
		clear(m.noServers)
		m.noLeader.Clear()
		m.off.Store("n0", true)
		m.after(returnTime+2*lostAfter, "n0 Unreachable", "n0 Lost")
	})
}

func TestAbstentionOnlyDelays(t *testing.T) {
	simulate(t, 8, func(_ *testing.T, m *machines) {
		m.abstain = true
		m.off.Store("n1", true)
		m.after(maxAbstention)
		m.after(time.Second, "n1 Unreachable")
	})
}

func TestHalfOfTheNodesTimeOutOneByOne(t *testing.T) {
	simulate(t, 4, func(_ *testing.T, m *machines) {
		m.off.Store("n0", true)
		m.off.Store("n1", true)
		m.after(5 * time.Second)
		plantest.Edit(m.Cluster, plantest.Node("n0"), func(n *corev1.Node) {
			n.Status.Conditions[0].Status, n.Status.Conditions[0].LastTransitionTime.Time = corev1.ConditionUnknown, time.Now()
		})
		m.after(10 * time.Second)
	})
}

func TestOutdatedAgentReturns(t *testing.T) {
	simulate(t, 3, func(_ *testing.T, m *machines) {
		plantest.Edit(m.Cluster, plantest.Node("n1"), plantest.WithOutdatedAgent)
		m.off.Store("n1", true)
		m.after(10*time.Second, "n1 Unreachable", "n1 Lost")
		m.off.Delete("n1")
		m.after(21*time.Second, "n1 Reachable")
	})
}

func TestNewLeaderJudgesAtOnce(t *testing.T) {
	simulate(t, 3, func(_ *testing.T, m *machines) {
		m.off.Store("n1", true)
		m.after(400 * time.Millisecond)
		m.newLeader()
		m.after(500*time.Millisecond, "n1 Unreachable")
	})
}

func TestFlappingNodeIsDamped(t *testing.T) {
	simulate(t, 3, func(t *testing.T, m *machines) {
		for range 20 {
			m.off.Store("n1", true)
			m.run(2 * time.Second)
			m.off.Delete("n1")
			m.run(7 * time.Second)
		}
		if !slices.Equal(m.changes, []string{"n1 Unreachable", "n1 Reachable", "n1 Unreachable", "n1 Lost"}) {
			t.Errorf("20 outages changed the verdict %d times: %q", len(m.changes), m.changes)
		}
		m.run(maxHold + 5*time.Second)
		if m.changes[len(m.changes)-1] != "n1 Reachable" {
			t.Fatalf("the stable node is not taken back: %q", m.changes)
		}
		m.run(2 * flapWindow)
		m.off.Store("n1", true)
		m.after(2*time.Second, "n1 Unreachable")
		m.off.Delete("n1")
		m.after(4*time.Second, "n1 Reachable")
	})
}

func TestLongerTimesMeanNoReplacement(t *testing.T) {
	for _, longer := range []func(*machines){
		func(m *machines) { m.Config.EvictionGrace *= 2 },
		func(m *machines) { m.Config.NodeMonitorGrace *= 2 },
	} {
		simulate(t, 3, func(_ *testing.T, m *machines) {
			longer(m)
			m.off.Store("n1", true)
			m.after(30*time.Second, "n1 Unreachable")
			m.Config.DisableEarlyFailover = true
			m.after(time.Second, "n1 Reachable")
		})
	}
}

func TestRefusalIsAResponse(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	open := dial(t.Context(), l.Addr().String())
	if err := l.Close(); err != nil {
		t.Fatal(err)
	}
	if closed := dial(t.Context(), l.Addr().String()); !open || !closed {
		t.Errorf("an open port responds: %t; a closed one: %t", open, closed)
	}
}
