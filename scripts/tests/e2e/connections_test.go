package e2e

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

var staysOpen, getsReset, getsAnyEnd = []string{"open"}, []string{"reset"}, []string{"closed", "reset"}

// TestConnectionsEndWithTheirPods crosses what happens to a pod with each path and state of a connection, from and
// to it. The tests of agent/network have the reuse of its IP.
//
//gate:release outages
func TestConnectionsEndWithTheirPods(t *testing.T) {
	l := newPeerLab(t)
	ended := func(c *peerConnection, end, other *tcpPeer) []string {
		switch {
		case end.role == "subject":
			return nil
		case other.role != "subject":
			return staysOpen
		case c.state == "unsent":
			return getsReset
		}
		return getsAnyEnd
	}
	for _, fault := range [][2]string{
		{"deletion", "delete pod -l role=subject --wait=false"},
		{"forced deletion", "delete pod -l role=subject --force --grace-period=0"},
		{"rollout", "rollout restart deployment/plain-subject deployment/guarded-subject"},
		{"drain", "drain w3 --pod-selector role=subject"},
	} {
		t.Run(fault[0], func(t *testing.T) {
			l.connect(t)
			l.p.run(t, strings.Fields(fault[1])...)
			l.awaitRemoval(t)
			l.expect(t, "the sandbox's removal", ended)
			l.expectRefusals(t)
			l.p.run(t, "uncordon", "w3")
			l.awaitFlows(t)
		})
	}
	t.Run("crash", func(t *testing.T) {
		l.connect(t)
		for _, subject := range l.subjects {
			_, err := subject.get(t.Context(), "/crash")
			noError(t, err)
		}
		l.expect(t, "the crash", func(c *peerConnection, end, other *tcpPeer) []string {
			if c.state == "unsent" && other.role == "subject" {
				return staysOpen // the sandbox stays, and delivers the rest
			}
			return ended(c, end, other)
		})
		l.awaitFlows(t)
	})
}

// TestSlowReadersGetAllData has pods that write a megabyte to each of their connections, close them, and exit.
//
//gate:release outages
func TestSlowReadersGetAllData(t *testing.T) {
	l := newPeerLab(t)
	l.states = []string{"farewell"}
	awaitAllData := func(t *testing.T) {
		l.connections = slices.DeleteFunc(l.connections, func(c *peerConnection) bool {
			return c.client.role != "subject" && c.server.role != "subject"
		})
		l.awaitRemoval(t)
		l.awaitEnds(t, "all data and a normal close", func(_ *peerConnection, _ *tcpPeer, got socketState) bool {
			return got.State == "closed" && got.Received > 1<<20
		}, func(end *tcpPeer) bool { return end.role != "subject" })
	}
	t.Run("rollout", func(t *testing.T) {
		l.connect(t)
		l.p.run(t, "rollout", "restart", "deployment/plain-subject", "deployment/guarded-subject")
		awaitAllData(t)
	})
	t.Run("Job", func(t *testing.T) {
		l.p.run(t, "delete", "deployment", "-l", "role=subject")
		for _, group := range peerGroups {
			l.p.apply(t, strings.ReplaceAll(peerJob, "GROUP", group))
		}
		l.connect(t)
		for _, subject := range l.subjects {
			_, err := subject.get(t.Context(), "/exit")
			noError(t, err)
		}
		awaitAllData(t)
		l.p.run(t, "wait", "--for=condition=Complete", "job/plain-subject", "job/guarded-subject")
	})
}

const peerJob = `apiVersion: batch/v1
kind: Job
metadata: {name: GROUP-subject}
spec:
  template:
    metadata: {labels: {app: GROUP-subject, role: subject, group: GROUP}}
    spec:
      restartPolicy: Never
      nodeSelector: {kubernetes.io/hostname: w3}
      containers: [{name: peer, image: "e2e/peer:1"}]
`

func (l *peerLab) awaitRemoval(t *testing.T) {
	for _, subject := range l.subjects {
		testenv.Until(t, "the removal of "+subject.name, func() bool {
			_, err := os.Stat(filepath.Join(l.victim.Dir, "run", "netns", string(subject.pod.UID)))
			return errors.Is(err, fs.ErrNotExist)
		})
	}
}

// expectRefusals connects to the former IPs of the subjects, more often than the kernel sends ICMP errors.
func (l *peerLab) expectRefusals(t *testing.T) {
	t.Helper()
	for _, ip := range l.subjects[0].pod.Status.PodIPs {
		l.await(t, 5*time.Second, "refusals at "+ip.IP, func(ctx context.Context) error {
			for range 12 {
				_, err := l.entry.Dial(ctx, "tcp", net.JoinHostPort(ip.IP, "8080"))
				if !errors.Is(err, syscall.ECONNREFUSED) {
					return errors.Join(errors.New("not refused"), err)
				}
			}
			return nil
		})
	}
}

// TestConnectionsEndWithTheirNodes is that table for the faults of a node.
//
//gate:release outages
func TestConnectionsEndWithTheirNodes(t *testing.T) {
	l := newPeerLab(t)
	// A client at another node's address is masqueraded, so it may be a program of the host.
	isMasqueraded := func(c *peerConnection) bool { return c.path == "node port" || c.path == "proxy" }
	isGivenUp := func(c *peerConnection) bool { return c.client.role == "subject" && !isMasqueraded(c) }
	healed := func(c *peerConnection, _, _ *tcpPeer) []string {
		if c.client.node != c.server.node && (c.server.node == l.victim || isGivenUp(c)) {
			return getsReset
		}
		return staysOpen
	}
	lose := func(t *testing.T, cut func() error) {
		noError(t, cut())
		connecting := make(chan error, 2)
		for _, ip := range l.subjects[0].pod.Status.PodIPs {
			go func() {
				_, err := l.entry.Dial(t.Context(), "tcp", net.JoinHostPort(ip.IP, "8080"))
				connecting <- err
			}()
		}
		l.awaitVerdict(t, l.victim.Name, wire.Lost)
		l.expect(t, "the verdict", func(c *peerConnection, end, other *tcpPeer) []string {
			if end.node == l.victim {
				return nil
			}
			return healed(c, end, other)
		})
		for range cap(connecting) {
			// The reset may respond to a repeated SYN, and ARP may fail before the verdict.
			err, ends := <-connecting, []error{syscall.ECONNRESET, syscall.ECONNREFUSED, syscall.EHOSTUNREACH}
			if !slices.ContainsFunc(ends, func(end error) bool { return errors.Is(err, end) }) {
				t.Errorf("a client that was connecting: %v, want a reset", err)
			}
		}
	}
	boot := func(t *testing.T, want []string) {
		noError(t, powerOn(l.victim))
		l.awaitBoot(t)
		l.expect(t, "the node's return", func(_ *peerConnection, end, _ *tcpPeer) []string {
			if end.node == l.victim {
				return nil
			}
			return want
		})
		l.expectRefusals(t)
		l.awaitFlows(t)
	}
	t.Run("short power cut", func(t *testing.T) {
		l.connect(t)
		noError(t, l.victim.PowerOff())
		boot(t, getsReset)
	})
	t.Run("power cut without servers", func(t *testing.T) {
		l.connect(t)
		eachHost(t, l.servers, killDaemon)
		noError(t, l.victim.PowerOff())
		<-time.After(5 * time.Second) // longer than a verdict would take
		eachHost(t, l.servers, startDaemon)
		boot(t, getsReset)
	})
	t.Run("partition that heals", func(t *testing.T) {
		l.connect(t)
		lose(t, l.victim.Unplug)
		noError(t, l.victim.Plug())
		l.expect(t, "the partition's end", healed)
		l.awaitFlows(t)
	})
	t.Run("clean reboot", func(t *testing.T) {
		l.connect(t)
		noError(t, l.victim.Daemon.Signal(syscall.SIGPWR))
		<-l.victim.Daemon.Done()
		noError(t, l.victim.PowerOff())
		boot(t, getsAnyEnd)
	})
	t.Run("long power cut", func(t *testing.T) {
		l.connect(t)
		lose(t, l.victim.PowerOff)
		l.p.run(t, "delete", "pod", "-l", "role=near", "--force", "--grace-period=0")
		l.expect(t, "the deletion of the awaited pods", func(c *peerConnection, end, _ *tcpPeer) []string {
			switch {
			case end.node == l.victim:
				return nil
			case c.client.node == l.victim && isMasqueraded(c):
				return staysOpen
			}
			return getsReset
		})
		boot(t, getsReset)
	})
}

// awaitBoot waits until the agent of the victim's current boot has passed clone detection.
func (l *peerLab) awaitBoot(t *testing.T) {
	id, err := os.ReadFile(fmt.Sprintf("/proc/%d/root/proc/sys/kernel/random/boot_id", l.victim.PID()))
	noError(t, err)
	l.await(t, 30*time.Second, "the node's return", func(ctx context.Context) error {
		node, err := l.client.CoreV1().Nodes().Get(ctx, l.victim.Name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		if node.Status.NodeInfo.BootID != strings.TrimSpace(string(id)) || wire.NodeCondition(node, "Copied").Status != "" {
			return errors.New("its agent does not run yet")
		}
		return nil
	})
}

// TestConnectionsSurviveLessThanAVerdict has the controls of those tables. Busy connections go through all of them,
// and then idle ones, whose conntrack entries end soon if a control leaves a trace in them.
//
//gate:release outages
func TestConnectionsSurviveLessThanAVerdict(t *testing.T) {
	earlier := lastReleaseDir(t)
	l := newPeerLab(t)
	agents := []*daemons.Host{l.entry, l.victim}
	restart := func(t *testing.T, dir string) {
		eachHost(t, agents, killDaemon)
		for _, w := range agents {
			w.Daemon.Path = filepath.Join(dir, "shepherd")
		}
		eachHost(t, agents, startDaemon)
	}
	signal := func(t *testing.T, s syscall.Signal) { noError(t, l.victim.Daemon.Signal(s)) }
	const longerThanAVerdict = 6 * time.Second
	// The frozen agent misses the failure, so only the other node wakes its ends.
	failUnnoticedBy := func(t *testing.T, frozen, other *daemons.Host) {
		for range 3 {
			noError(t, errors.Join(frozen.Daemon.Signal(syscall.SIGSTOP), other.Drop(frozen.IP, true)))
			<-time.After(1500 * time.Millisecond)
			noError(t, other.Drop(frozen.IP, false))
			<-time.After(500 * time.Millisecond)
			noError(t, frozen.Daemon.Signal(syscall.SIGCONT))
			<-time.After(time.Second)
		}
	}
	controls := []struct {
		name string
		do   func(*testing.T)
	}{
		{"upgrade of the agents", func(t *testing.T) { restart(t, binDir) }},
		{"restart of the agents", func(t *testing.T) { restart(t, binDir) }},
		{"frozen agent", func(t *testing.T) {
			signal(t, syscall.SIGSTOP)
			<-time.After(longerThanAVerdict)
			signal(t, syscall.SIGCONT)
		}},
		{"failover of the leader", func(t *testing.T) {
			leader := l.leader(t)
			noError(t, killDaemon(leader))
			l.awaitData(t)
			noError(t, errors.Join(startDaemon(leader), l.serversHealthy()))
		}},
		{"lost quorum, and a partition meanwhile", func(t *testing.T) {
			eachHost(t, l.servers[:2], killDaemon)
			noError(t, l.victim.Unplug())
			<-time.After(longerThanAVerdict)
			noError(t, l.victim.Plug())
			l.awaitData(t)
			eachHost(t, l.servers[:2], startDaemon)
			noError(t, l.serversHealthy())
		}},
		{"blip", func(t *testing.T) {
			noError(t, l.victim.Unplug())
			<-time.After(1500 * time.Millisecond)
			noError(t, l.victim.Plug())
		}},
		{"link failures that the entry notices", func(t *testing.T) { failUnnoticedBy(t, l.victim, l.entry) }},
		{"link failures that the victim notices", func(t *testing.T) { failUnnoticedBy(t, l.entry, l.victim) }},
	}
	run := func(t *testing.T, send func(*testing.T)) {
		restart(t, earlier)
		l.connect(t)
		for _, control := range controls {
			control.do(t)
			l.await(t, time.Minute, "healthy nodes", l.nodesInService)
			t.Logf("sending after the %s", control.name)
			send(t)
			l.expect(t, "the "+control.name, func(*peerConnection, *tcpPeer, *tcpPeer) []string { return staysOpen })
			l.awaitFlows(t)
		}
	}
	t.Run("busy", func(t *testing.T) { run(t, l.awaitData) })
	t.Run("idle", func(t *testing.T) {
		l.states = []string{"idle"}
		l.shortenTimeouts(t)
		run(t, l.sendAfterIdling)
	})
}

const rowLockObjects = `apiVersion: v1
kind: Pod
metadata: {name: db, labels: {app: db}}
spec:
  nodeName: w1
  securityContext: {runAsUser: 999, runAsGroup: 999}
  containers:
  - name: postgres
    image: test/databases:1
    command: [sh, -ec]
    args:
    - |
      initdb -D /tmp/pg --no-sync -A trust
      echo "create table t as select 1 as id" | postgres --single -D /tmp/pg
      echo "host all all all trust" >/tmp/hba
      exec postgres -D /tmp/pg -h '*' -k /tmp -c hba_file=/tmp/hba
---
apiVersion: v1
kind: Service
metadata: {name: db}
spec: {selector: {app: db}, ports: [{port: 5432}]}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: client}
spec:
  selector: {matchLabels: {app: client}}
  template:
    metadata: {labels: {app: client}}
    spec:
      containers:
      - name: psql
        image: test/databases:1
        command: [sh, -ec]
        args:
        - |
          until pg_isready -h db; do sleep 1; done
          { echo "begin; select 'has the lock' from t for update;"; sleep 3600; } | psql -h db -U postgres
`

// TestReplacementGetsTheRowLock cuts the power of a PostgreSQL client that is idle in a transaction.
//
//gate:release data
func TestReplacementGetsTheRowLock(t *testing.T) {
	needLab(t)
	image := testenv.Fetched(t, "databases.tar")
	c := newCluster(t, 3, usualConfig)
	eachHost(t, c.workers, func(w *daemons.Host) error { return importImage(w, image) })
	p := c.sheepctl(t)
	awaitLock := func(node string) {
		c.await(t, 30*time.Second, "the lock on "+node, func(ctx context.Context) error {
			there := metav1.ListOptions{LabelSelector: "app=client", FieldSelector: "spec.nodeName=" + node}
			pods, err := c.client.CoreV1().Pods("default").List(ctx, there)
			if err != nil || len(pods.Items) == 0 {
				return errors.Join(errors.New("no client is there"), err)
			}
			if out, _ := p.try(t, "", "logs", pods.Items[0].Name); !strings.Contains(out, "has the lock\n") {
				return errors.New(out)
			}
			return nil
		})
	}
	p.run(t, "cordon", "w1", "w2")
	p.apply(t, rowLockObjects)
	awaitLock("w3")
	p.run(t, "uncordon", "w2")
	cut := time.Now()
	noError(t, c.workers[2].PowerOff())
	awaitLock("w2")
	t.Logf("the replacement has the lock %v after the cut", time.Since(cut).Round(100*time.Millisecond))
}
