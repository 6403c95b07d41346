package e2e

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"os/exec"
	"strconv"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/scripts/daemons"
)

func eachHost(t *testing.T, hosts []*daemons.Host, do func(*daemons.Host) error) {
	t.Helper()
	for _, h := range hosts {
		if err := do(h); err != nil {
			t.Fatalf("%s: %v", h.Name, err)
		}
	}
}

func killDaemon(h *daemons.Host) error  { return h.Daemon.Kill() }
func startDaemon(h *daemons.Host) error { return h.Daemon.Start() }

// copyServers stops all servers, copies DATA+from over DATA+to, and starts them.
func (c *testCluster) copyServers(t *testing.T, from, to string) {
	t.Helper()
	eachHost(t, c.servers, killDaemon)
	eachHost(t, c.servers, func(h *daemons.Host) error {
		return errors.Join(os.RemoveAll(h.Data()+to), exec.Command("cp", "-a", h.Data()+from, h.Data()+to).Run())
	})
	eachHost(t, c.servers, startDaemon)
	if err := c.serversHealthy(); err != nil {
		t.Fatal(err)
	}
}

func (c *testCluster) awaitNodeEvent(t *testing.T, node, reason, text string) {
	t.Helper()
	c.await(t, 30*time.Second, "the event "+reason, func(ctx context.Context) error {
		events, err := c.client.CoreV1().Events("default").List(ctx, metav1.ListOptions{FieldSelector: "reason=" + reason + ",involvedObject.name=" + node})
		if err == nil && !strings.Contains(events.String(), text) {
			err = fmt.Errorf("none says %q: %v", text, events.Items)
		}
		return err
	})
}

// TestRollbackOfAllServers rolls back twice: under a running agent, and while the agent is away
// until the revision has overtaken its own. The second copy holds the first confirmation.
//
//gate:release data
func TestRollbackOfAllServers(t *testing.T) {
	c := ownCluster(t, 1)
	p, w := c.sheepctl(t), c.workers[0]
	write := func() int {
		cm, err := c.client.CoreV1().ConfigMaps("default").Create(t.Context(), &corev1.ConfigMap{ObjectMeta: metav1.ObjectMeta{GenerateName: "filler-"}}, metav1.CreateOptions{})
		if err != nil {
			t.Fatal(err)
		}
		revision, err := strconv.Atoi(cm.ResourceVersion)
		if err != nil {
			t.Fatal(err)
		}
		return revision
	}
	ready := func(name string) { p.run(t, "wait", "--for=condition=Ready", "pod/"+name, "--timeout=300s") }
	p.apply(t, webPod("old", "w1", "web", ""))
	ready("old")
	for round, overtaken := range []bool{false, true} {
		c.copyServers(t, "", ".copy")
		checkpoint := func() string {
			text, _ := os.ReadFile(w.Data() + "/agent/checkpoint.json") // missing before the first one
			return string(text)
		}
		copied := checkpoint()
		for range 100 {
			write()
		}
		p.run(t, "label", "pod", "--all", "lost=change")
		p.apply(t, webPod("lost", "w1", "web", ""))
		ready("lost")
		c.await(t, 10*time.Second, "a checkpoint", func(context.Context) error {
			if checkpoint() == copied {
				return errors.New(copied)
			}
			return nil
		})
		before, reached := containerProcesses(t, c, w, "none"), write()
		if overtaken {
			eachHost(t, c.workers, killDaemon)
		}
		c.copyServers(t, ".copy", "")
		if overtaken {
			for revision := 0; revision <= reached; {
				revision = write()
			}
			eachHost(t, c.workers, startDaemon)
		}
		name := fmt.Sprintf("new-%d", round)
		p.apply(t, webPod(name, "w1", "web", ""))
		p.run(t, "wait", "--for=condition=ClusterRolledBack", "node/w1", "--timeout=300s")
		c.awaitNodeEvent(t, "w1", "ClusterRolledBack", "sheepctl cluster confirm-restore")
		if now := containerProcesses(t, c, w, "none"); !maps.Equal(before, now) {
			t.Fatalf("processes before the rollback %v, after it %v", before, now)
		}
		t.Log(p.run(t, "cluster", "confirm-restore"))
		ready(name)
		c.await(t, 30*time.Second, "the lost pod's end, and a healthy Node", func(ctx context.Context) error {
			now := containerProcesses(t, c, w, "none")
			node, err := c.client.CoreV1().Nodes().Get(ctx, "w1", metav1.GetOptions{})
			if err == nil && (len(now) != len(before) || strings.Contains(node.Status.String(), "ClusterRolledBack")) {
				err = fmt.Errorf("processes %v, conditions %v", now, node.Status.Conditions)
			}
			return err
		})
		p.run(t, "delete", "pod", "old", "--ignore-not-found", "--timeout=300s") // at a lower revision than the lost label
	}
}
