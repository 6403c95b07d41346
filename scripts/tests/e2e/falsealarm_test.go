package e2e

import (
	"context"
	"errors"
	"flag"
	"fmt"
	goruntime "runtime"
	"syscall"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/scripts/daemons"
)

var alarmTime = flag.Duration("alarm.time", 2*time.Second, "how long each fault of TestNoFalseAlarm lasts")

// TestNoFalseAlarm injects faults that look like a lost machine to somebody. None may cause a verdict,
// and a machine that is really unplugged afterwards must get one.
//
//gate:ci the last node to return from an outage was judged unreachable
func TestNoFalseAlarm(t *testing.T) {
	c := newCluster(t, 4, usualConfig)
	w, hosts := c.workers, c.hosts()
	each := func(list []*daemons.Host, do func(*daemons.Host) error) (err error) {
		for _, h := range list {
			err = errors.Join(err, do(h))
		}
		return err
	}
	cut := func(these, those []*daemons.Host) func(bool) error {
		return func(on bool) error {
			return each(these, func(a *daemons.Host) error {
				return each(those, func(b *daemons.Host) error { return errors.Join(a.Drop(b.IP, on), b.Drop(a.IP, on)) })
			})
		}
	}
	either := func(list []*daemons.Host, begin, end func(*daemons.Host) error) func(bool) error {
		return func(on bool) error {
			if on {
				return each(list, begin)
			}
			return each(list, end)
		}
	}
	signal := func(s syscall.Signal) func(*daemons.Host) error {
		return func(h *daemons.Host) error { return h.Daemon.Signal(s) }
	}
	kill, start := func(h *daemons.Host) error { return h.Daemon.Kill() }, func(h *daemons.Host) error { return h.Daemon.Start() }
	var burners []*daemons.Daemon
	t.Cleanup(func() { noError(t, daemons.KillAll(burners)) })
	for _, fault := range []struct {
		name string
		set  func(on bool) error
	}{
		{"an agent is frozen", either(w[:1], signal(syscall.SIGSTOP), signal(syscall.SIGCONT))},
		{"an agent is down", either(w[1:2], kill, start)},
		{"the leader is killed", either([]*daemons.Host{c.leader(t)}, kill, start)},
		{"all cores are busy", func(on bool) (err error) {
			if on {
				burners, err = daemons.Burn(2 * goruntime.NumCPU())
				return err
			}
			return daemons.KillAll(burners)
		}},
		{"5% of the packets are lost", either(hosts, func(h *daemons.Host) error { return h.Lose(5) }, (*daemons.Host).Unfilter)},
		{"a worker drops ICMP", either(w[2:3], (*daemons.Host).DropICMP, (*daemons.Host).Unfilter)},
		{"the network drops ICMP", either(hosts, (*daemons.Host).DropICMP, (*daemons.Host).Unfilter)},
		{"a link is broken", cut(w[:1], w[1:2])},
		{"the workers are cut from the servers", cut(w, c.servers)},
		{"half of the workers are unplugged", either(w[2:], (*daemons.Host).Unplug, (*daemons.Host).Plug)},
	} {
		noError(t, fault.set(true))
		<-time.After(*alarmTime) // the fault's duration
		noError(t, fault.set(false))
		c.restore(t)
		c.awaitPeers(t)
		events, err := c.client.CoreV1().Events("").List(t.Context(), metav1.ListOptions{FieldSelector: "reason=NodeUnreachable"})
		noError(t, err)
		if len(events.Items) > 0 {
			t.Fatalf("when %s: %s", fault.name, events.Items[0].Message)
		}
	}
	noError(t, w[0].Unplug())
	c.awaitVerdict(t, w[0].Name, wire.Lost)
	noError(t, w[0].Plug())
	c.awaitVerdict(t, w[0].Name, wire.Reachable)
}

// awaitPeers waits until each machine gets a response from each worker's kernel, so that two faults do not add up.
func (c *testCluster) awaitPeers(t *testing.T) {
	t.Helper()
	c.await(t, 10*time.Second, "connections to all workers", func(ctx context.Context) error {
		for _, from := range c.hosts() {
			for _, to := range c.workers {
				conn, err := from.Dial(ctx, "tcp", to.IP+":10250")
				if err == nil {
					conn.Close()
				} else if !errors.Is(err, syscall.ECONNREFUSED) {
					return err
				}
			}
		}
		return nil
	})
}

func (c *testCluster) awaitVerdict(t *testing.T, name string, want wire.Verdict) {
	t.Helper()
	c.await(t, 10*time.Second, fmt.Sprintf("the verdict %s on %s", want, name), func(ctx context.Context) error {
		node, err := c.client.CoreV1().Nodes().Get(ctx, name, metav1.GetOptions{})
		if err == nil && wire.VerdictOf(node) != want {
			err = fmt.Errorf("it is %s", wire.VerdictOf(node))
		}
		return err
	})
}
