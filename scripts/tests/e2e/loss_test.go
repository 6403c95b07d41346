package e2e

import (
	"context"
	"fmt"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/scripts/daemons"
)

// TestWorkerLoss powers a worker off alone, and another one together with the leader. Its
// pods run elsewhere, but not before its grace times are over.
//
//gate:proves node-lost-with-leader
func TestWorkerLoss(t *testing.T) {
	c := newCluster(t, 3, quickConfig)
	p := c.sheepctl(t)
	if out, code := p.try(t, manifest("web", 6), "apply", "-f", "-"); code != 0 {
		t.Fatal(out)
	}
	p.run(t, "rollout", "status", "deployment/web", "--timeout=300s")

	alone := loseWorker(t, c, c.workers[2], nil)
	t.Logf("a worker alone: its pods run elsewhere after %v", alone)
	together := loseWorker(t, c, c.workers[1], c.leader(t))
	t.Logf("a worker together with the leader: after %v", together)
	for what, took := range map[string]time.Duration{"alone": alone, "with the leader": together} {
		if took < monitorGrace+evictionGrace-1500*time.Millisecond { // the last heartbeat was up to a second ago
			t.Errorf("a worker lost %s: given up after %v, before its grace time", what, took)
		}
	}
}

// loseWorker powers the worker off, and kills the server if there is one, and
// returns how long until all pods run on other machines. No pod of a machine
// that is alive may be touched.
func loseWorker(t *testing.T, c *testCluster, w, server *daemons.Host) time.Duration {
	t.Helper()
	before := mustRunningPods(t, c, "default")
	lost := 0
	for _, s := range before {
		if s.node == w.Name {
			lost++
		}
	}
	if lost == 0 || len(before) != 6 {
		t.Fatalf("%d of %d pods are on %s", lost, len(before), w.Name)
	}
	began := time.Now()
	if err := w.PowerOff(); err != nil {
		t.Fatal(err)
	}
	if server != nil {
		if err := server.Daemon.Kill(); err != nil {
			t.Fatal(err)
		}
	}
	c.await(t, 30*time.Second, "6 pods on other machines", func(ctx context.Context) error {
		after, err := runningPods(ctx, c, "default")
		if err != nil {
			return err
		}
		elsewhere := 0
		for _, s := range after {
			if s.node != w.Name {
				elsewhere++
			}
		}
		if elsewhere != 6 || len(after) != 6 { // replacements may come before the eviction
			return fmt.Errorf("%d of %d are", elsewhere, len(after))
		}
		return nil
	})
	took := time.Since(began)
	after := mustRunningPods(t, c, "default")
	for name, s := range before {
		if s.node != w.Name && after[name] != s {
			t.Errorf("pod %s on %s, which is alive, was %v and is %v", name, s.node, s, after[name])
		}
	}
	node, err := c.client.CoreV1().Nodes().Get(t.Context(), w.Name, metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if nodeReady(node) {
		t.Errorf("%s is Ready", w.Name)
	}
	return took.Round(time.Millisecond)
}
