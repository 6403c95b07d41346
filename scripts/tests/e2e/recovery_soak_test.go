//go:build soak

package e2e

import (
	"context"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/scripts/daemons"
)

// TestWorkersReturnOneByOne silences all workers for longer than their pods tolerate.
// It needs an idle machine, because the second agent must start within the grace periods.
func TestWorkersReturnOneByOne(t *testing.T) {
	c := newCluster(t, 2, quickConfig)
	p := c.sheepctl(t)
	p.apply(t, webPod("one", "w1", "web", "")+webPod("two", "w2", "web", ""))
	p.run(t, "wait", "--for=condition=Ready", "pod", "--all", "--timeout=300s")
	eachHost(t, c.workers, killDaemon)
	for _, w := range c.workers {
		c.awaitNodeEvent(t, w.Name, "EvictionDelayed", "out-of-service")
	}
	for i := range c.workers {
		eachHost(t, c.workers[i:i+1], startDaemon)
		c.await(t, 30*time.Second, "one more ready node", func(ctx context.Context) error { return c.nodesReady(ctx, i+1) })
	}
	p.run(t, "wait", "--for=condition=Ready", "pod/one", "pod/two", "--timeout=300s")
	eachHost(t, c.workers, (*daemons.Host).PowerOff)
	p.run(t, "taint", "node", "w1", "node.kubernetes.io/out-of-service=nodeshutdown:NoExecute")
	p.run(t, "wait", "--for=delete", "pod/one", "--timeout=300s")
	if pod := c.pod(t, "default", "two"); pod.DeletionTimestamp != nil {
		t.Error("the pod of the other node was evicted")
	}
}
