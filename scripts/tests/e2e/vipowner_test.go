package e2e

import (
	"context"
	"errors"
	"flag"
	"math"
	"os"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/google/nftables"
	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netns"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/machines"
)

var vipRelease = flag.String("vip.release", "", "the shepherd program of an earlier release, from which TestVIPThroughAnUpgrade starts")

const dualStackVIPs = "cluster-cidr: 10.42.0.0/16,fd00:42::/48\nservice-cidr: 10.43.0.0/16,fd00:43::/112\n" +
	"load-balancer-range: [10.99.0.200-10.99.0.220, 'fd00:99::200-fd00:99::220']\n"

func succeed(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

func stopAgent(t *testing.T, w *daemons.Host) {
	t.Helper()
	succeed(t, w.Daemon.Signal(syscall.SIGTERM))
	if code, err := w.Daemon.ExitCode(time.Minute); code != 0 || err != nil {
		t.Fatalf("the agent of %s exited with %d: %v", w.Name, code, err)
	}
}

// Each case starts with all VIPs on one node, and takes that node's ability to serve them.
//
//gate:release operations
func TestVIPFollowsWhoCanServe(t *testing.T) {
	l := newVIPLab(t, newClusterOn(t, machines.DualStack, 3, dualStackVIPs))
	anyOwner := func(string) bool { return true }
	run := func(name string, test func(t *testing.T, victim *daemons.Host, elsewhere func(string) bool)) {
		ok := t.Run(name, func(t *testing.T) {
			l.await(t, time.Minute, "nodes in service", l.nodesInService)
			owner := l.settle(t, anyOwner)[0]
			victim := l.workers[slices.IndexFunc(l.workers, func(w *daemons.Host) bool { return w.Name == owner })]
			l.gather(t, victim)
			test(t, victim, func(owner string) bool { return owner != victim.Name })
			l.restore(t)
		})
		if !ok {
			t.FailNow()
		}
	}
	run("drain, stop and deploy", func(t *testing.T, victim *daemons.Host, elsewhere func(string) bool) {
		l.visit(t, true, func() {
			l.p.run(t, "cordon", victim.Name)
			l.settle(t, elsewhere)
		})
		l.p.run(t, "drain", victim.Name, "--timeout=300s")
		stopAgent(t, victim)
		l.p.run(t, "set", "env", "deployment/web", "ROUND=2")
		l.p.run(t, "rollout", "status", "deployment/web", "--timeout=300s")
		l.settle(t, elsewhere)
		l.p.run(t, "uncordon", victim.Name)
	})
	run("stopped agent, then cut off", func(t *testing.T, victim *daemons.Host, elsewhere func(string) bool) {
		l.visit(t, true, func() {
			stopAgent(t, victim)
			l.settle(t, elsewhere)
		})
		succeed(t, victim.Unplug())
		l.await(t, time.Minute, "a verdict", func(ctx context.Context) error {
			node, err := l.client.CoreV1().Nodes().Get(ctx, victim.Name, metav1.GetOptions{})
			if err == nil && wire.VerdictOf(node) == wire.Reachable {
				err = errors.New("it counts as reachable")
			}
			return err
		})
		succeed(t, victim.Plug())
		l.settle(t, elsewhere)
	})
	run("frozen with its pods, and with the leader", func(t *testing.T, victim *daemons.Host, elsewhere func(string) bool) {
		l.p.run(t, "scale", "deployment/web", "--replicas=6")
		l.p.run(t, "rollout", "status", "deployment/web", "--timeout=300s")
		frozen := slices.Concat(processTree(victim.PID())[1:], processTree(victim.Daemon.PID()), []int{l.leader(t).Daemon.PID()})
		l.visit(t, false, func() {
			signalAll(t, frozen, syscall.SIGSTOP)
			l.awaitOneOtherHolder(t, victim, l.all...)
		})
		l.visit(t, true, func() { l.awaitResponses(t) })
		l.visit(t, true, func() {
			signalAll(t, frozen, syscall.SIGCONT)
			l.awaitAgent(t, victim)
			l.settle(t, elsewhere)
		})
	})
	run("frozen without a link to the leader", func(t *testing.T, victim *daemons.Host, _ func(string) bool) {
		l.p.run(t, "scale", "deployment/web", "--replicas=6")
		l.p.run(t, "rollout", "status", "deployment/web", "--timeout=300s")
		leader := l.leader(t)
		frozen := slices.Concat(processTree(victim.PID())[1:], processTree(victim.Daemon.PID()))
		succeed(t, victim.Drop(leader.IP, true))
		signalAll(t, frozen, syscall.SIGSTOP)
		defer signalAll(t, frozen, syscall.SIGCONT)
		began := time.Now()
		l.await(t, 30*time.Second, "a frozen node", func(ctx context.Context) error {
			node, err := l.client.CoreV1().Nodes().Get(ctx, victim.Name, metav1.GetOptions{})
			if err == nil && wire.HealthOf(node) != wire.NodeFrozen {
				err = errors.New("it is " + string(wire.HealthOf(node)))
			}
			return err
		})
		t.Logf("the node was avoided after %v", time.Since(began))
		l.awaitOneOtherHolder(t, victim, l.all...)
		l.awaitResponses(t)
		succeed(t, victim.Drop(leader.IP, false))
	})
	run("blocked forwarding", func(t *testing.T, victim *daemons.Host, elsewhere func(string) bool) {
		l.visit(t, false, func() {
			blockForwarding(t, victim, true)
			l.settle(t, elsewhere)
		})
		l.visit(t, true, func() { l.awaitResponses(t) })
		blockForwarding(t, victim, false)
	})
	run("frozen proxy", func(t *testing.T, victim *daemons.Host, _ func(string) bool) {
		frozen := proxiesOf(victim)
		l.visit(t, false, func() {
			signalAll(t, frozen, syscall.SIGSTOP)
			l.awaitOneOtherHolder(t, victim, l.ingress...)
			if got := l.settle(t, anyOwner)[1]; got != victim.Name {
				t.Errorf("the Service's VIP, which needs no proxy, has moved to %s", got)
			}
		})
		signalAll(t, frozen, syscall.SIGCONT)
	})
	run("no servers, and a restart of the agent", func(t *testing.T, victim *daemons.Host, _ func(string) bool) {
		l.visit(t, true, func() {
			for _, s := range l.servers {
				succeed(t, s.Daemon.Kill())
			}
			stopAgent(t, victim)
			l.wantPermanent(t, victim)
			succeed(t, victim.Daemon.Start())
			l.restore(t)
			l.settle(t, anyOwner)
		})
	})
	run("shutdown", func(t *testing.T, victim *daemons.Host, elsewhere func(string) bool) {
		l.visit(t, true, func() {
			succeed(t, victim.Daemon.Signal(syscall.SIGPWR))
			l.settle(t, elsewhere)
		})
		if code, err := victim.Daemon.ExitCode(5 * time.Minute); code != 0 || err != nil {
			t.Errorf("exit code %d, %v", code, err)
		}
	})
}

// A single node has no successor, so its VIPs stay through the upgrade of its agent.
//
//gate:release operations
func TestVIPThroughAnUpgrade(t *testing.T) {
	l := newVIPLab(t, newCluster(t, 1, usualConfig))
	l.upgradeAgents(t)
	l.wantPermanent(t, l.workers[0])
	if *vipRelease != "" {
		newVIPLab(t, newCluster(t, 3, usualConfig)).upgradeAgents(t)
	}
}

// upgradeAgents restarts each agent in turn.
func (l *vipLab) upgradeAgents(t *testing.T) {
	current, anyOwner := l.workers[0].Daemon.Path, func(string) bool { return true }
	restart := func(program string) {
		for _, w := range l.workers {
			stopAgent(t, w)
			w.Daemon.Path = program
			proxies := proxiesOf(w)
			succeed(t, w.Daemon.Start())
			l.awaitAgent(t, w)
			l.await(t, time.Minute, "the proxy of the new program", func(context.Context) error {
				if *vipRelease != "" && !slices.ContainsFunc(proxiesOf(w), func(pid int) bool { return !slices.Contains(proxies, pid) }) {
					return errors.New("it has not started")
				}
				return nil
			})
			l.settle(t, anyOwner)
		}
	}
	l.settle(t, anyOwner)
	if *vipRelease != "" {
		restart(*vipRelease)
	}
	l.visit(t, true, func() { restart(current) })
}

func (l *vipLab) wantPermanent(t *testing.T, owner *daemons.Host) {
	t.Helper()
	list, err := kernelAddresses(owner)
	succeed(t, err)
	for _, ip := range l.all {
		if !slices.ContainsFunc(list, func(a netlink.Addr) bool { return a.IP.String() == ip && uint32(a.ValidLft) == math.MaxUint32 }) {
			t.Errorf("%s does not have %s without a lifetime: %v", owner.Name, ip, list)
		}
	}
}

func signalAll(t *testing.T, pids []int, signal os.Signal) {
	t.Helper()
	for _, pid := range pids {
		p, _ := os.FindProcess(pid) // it never fails on Linux
		if err := p.Signal(signal); err != nil && !errors.Is(err, os.ErrProcessDone) {
			t.Fatal(err)
		}
	}
}

// blockForwarding adds or removes a chain that runs too early for the agent to open it.
func blockForwarding(t *testing.T, h *daemons.Host, block bool) {
	t.Helper()
	ns, err := netns.GetFromPid(h.PID())
	succeed(t, err)
	defer ns.Close()
	c := &nftables.Conn{NetNS: int(ns)}
	table := c.AddTable(&nftables.Table{Name: "blocked", Family: nftables.TableFamilyINet})
	if block {
		c.AddChain(&nftables.Chain{Name: "forward", Table: table, Type: nftables.ChainTypeFilter, Hooknum: nftables.ChainHookForward,
			Priority: nftables.ChainPriorityFirst, Policy: new(nftables.ChainPolicyDrop)})
	} else {
		c.DelTable(table)
	}
	succeed(t, c.Flush())
}

func (c *testCluster) awaitAgent(t *testing.T, w *daemons.Host) {
	t.Helper()
	c.await(t, time.Minute, "the agent of "+w.Name, func(ctx context.Context) error {
		return c.client.CoreV1().RESTClient().Get().AbsPath("/api/v1/nodes", w.Name, "proxy/healthz").Do(ctx).Error()
	})
}
