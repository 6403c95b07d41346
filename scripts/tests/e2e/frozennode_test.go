package e2e

import (
	"cmp"
	"context"
	"flag"
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/scripts/daemons"
)

var frozenRelease = flag.String("frozen.release", "",
	"the shepherd program of an earlier release, which the victim of TestFrozenNodeLeavesItsServices runs")

// The victim owns no VIP, and sends its heartbeats at the default interval.
//
//gate:release outages
func TestFrozenNodeLeavesItsServices(t *testing.T) {
	c := newCluster(t, 3, usualConfig)
	victim := c.workers[0]
	stopAgent(t, victim)
	victim.Daemon.Path = cmp.Or(*frozenRelease, victim.Daemon.Path)
	interval := slices.Index(victim.Daemon.Args, "--heartbeat-interval")
	victim.Daemon.Args = slices.Delete(victim.Daemon.Args, interval, interval+2)
	c.restore(t)
	c.awaitAgent(t, victim)
	p := c.sheepctl(t)
	p.apply(t, manifest("web", 3))
	p.run(t, "rollout", "status", "deployment/web", "--timeout=300s")
	revision := c.awaitServingNodes(t, c.workers)

	const faultTime = 6 * time.Second // longer than it takes to find a frozen node
	for _, fault := range []struct {
		name   string
		inject func()
	}{
		{"an agent is stopped", func() {
			stopAgent(t, victim)
			<-time.After(faultTime)
		}},
		{"an agent is killed", func() {
			succeed(t, victim.Daemon.Kill())
			<-time.After(faultTime)
		}},
		{"an agent's link to the leader is broken", func() {
			leader := c.leader(t)
			succeed(t, victim.Drop(leader.IP, true))
			<-time.After(faultTime)
			succeed(t, victim.Drop(leader.IP, false))
		}},
		{"the leader is slow", func() {
			leader := []*daemons.Host{c.leader(t)}
			for range faultTime / (100 * time.Millisecond) {
				pauseDaemons(t, leader, 80*time.Millisecond)
				<-time.After(20 * time.Millisecond)
			}
		}},
		{"all servers stall", func() { pauseDaemons(t, c.servers, faultTime) }},
	} {
		fault.inject()
		c.restore(t)
		c.awaitAgent(t, victim)
		if c.awaitServingNodes(t, c.workers) != revision {
			t.Fatalf("when %s, the Service's endpoints change", fault.name)
		}
	}

	for _, withLeader := range []bool{false, false, true} {
		frozen, err := nodeProcesses(victim)
		succeed(t, err)
		frozen = append(frozen, victim.Daemon.PID())
		if withLeader {
			if c.leader(t) == c.servers[0] { // the test's client uses that one
				p.run(t, "cluster", "transfer", c.servers[1].Name)
			}
			frozen = append(frozen, c.leader(t).Daemon.PID())
		}
		c.timeFreeze(t, frozen, withLeader)
	}
}

// timeFreeze stops processes until the first worker has left the Service, and waits for its return.
func (c *testCluster) timeFreeze(t *testing.T, pids []int, withLeader bool) {
	defer signalAll(t, pids, syscall.SIGCONT) // also after a failure
	signalAll(t, pids, syscall.SIGSTOP)
	start := time.Now()
	c.awaitServingNodes(t, c.workers[1:])
	left := time.Since(start)
	node, err := c.client.CoreV1().Nodes().Get(t.Context(), c.workers[0].Name, metav1.GetOptions{})
	succeed(t, err)
	if health := wire.HealthOf(node); health != wire.NodeFrozen {
		t.Errorf("the node has left the Service as %s, want %s", health, wire.NodeFrozen)
	}
	signalAll(t, pids, syscall.SIGCONT)
	start = time.Now()
	c.awaitServingNodes(t, c.workers)
	t.Logf("with the leader: %v; the node left after %v, and was back after %v", withLeader, left, time.Since(start))
}

func pauseDaemons(t *testing.T, hosts []*daemons.Host, d time.Duration) {
	var pids []int
	for _, h := range hosts {
		pids = append(pids, h.Daemon.PID())
	}
	signalAll(t, pids, syscall.SIGSTOP)
	<-time.After(d)
	signalAll(t, pids, syscall.SIGCONT)
}

// awaitServingNodes waits until just these workers have ready endpoints of Service web.
// It returns its slices' revisions.
func (c *testCluster) awaitServingNodes(t *testing.T, workers []*daemons.Host) (revisions string) {
	t.Helper()
	var want []string
	for _, w := range workers {
		want = append(want, w.Name)
	}
	c.await(t, 30*time.Second, fmt.Sprint("ready endpoints on ", want), func(ctx context.Context) error {
		options := metav1.ListOptions{LabelSelector: "kubernetes.io/service-name=web"}
		list, err := c.client.DiscoveryV1().EndpointSlices("default").List(ctx, options)
		if err != nil {
			return err
		}
		var got []string
		revisions = ""
		for _, slice := range list.Items {
			revisions += " " + slice.ResourceVersion
			for _, e := range slice.Endpoints {
				if *e.Conditions.Ready {
					got = append(got, *e.NodeName)
				}
			}
		}
		slices.Sort(got)
		if !slices.Equal(got, want) {
			return fmt.Errorf("they are on %v", got)
		}
		return nil
	})
	return revisions
}
