package e2e

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/util/wait"
)

// TestMovesFailNoRequest lets the rebalancer move a pod to an empty node, and drains the node of a
// single replica. The pods have no preStop hook, and close their port as soon as they get SIGTERM.
//
//gate:ci a moved pod stopped before it had left its Services
func TestMovesFailNoRequest(t *testing.T) {
	c := newCluster(t, 2, usualConfig+"rebalance-delay: 1s\nreplication-period: 500ms\n")
	p := c.sheepctl(t)
	p.run(t, "cordon", "w2")
	// The grace period limits how long a moved pod waits to leave its Service.
	p.apply(t, strings.ReplaceAll(manifest("web", 2)+"---\n"+manifest("single", 1), "GracePeriodSeconds: 5", "GracePeriodSeconds: 30"))
	p.run(t, "create", "poddisruptionbudget", "single", "--selector=app=single", "--min-available=1")
	c.awaitPlacement(t, "web", "w1:2")
	c.awaitPlacement(t, "single", "w1:1")
	stopWeb, stopSingle := c.request(t, "web"), c.request(t, "single")

	p.run(t, "uncordon", "w2")
	c.awaitPlacement(t, "web", "w1:1 w2:1")
	stopWeb()

	p.run(t, "drain", "w1", "--pod-selector=app=single", "--timeout=300s")
	c.awaitPlacement(t, "single", "w2:1")
	stopSingle()
}

// awaitPlacement waits until a Deployment's replicas are available, and all its pods are on the nodes
// of want, such as "w1:2 w2:1". Terminating pods count.
func (c *testCluster) awaitPlacement(t *testing.T, name, want string) {
	t.Helper()
	c.await(t, time.Minute, "the pods of "+name+" on "+want, func(ctx context.Context) error {
		pods, err := c.client.CoreV1().Pods("default").List(ctx, metav1.ListOptions{LabelSelector: "app=" + name})
		if err != nil {
			return err
		}
		counts := map[string]int{}
		for i := range pods.Items {
			counts[pods.Items[i].Spec.NodeName]++
		}
		if got := strings.Trim(strings.TrimPrefix(fmt.Sprint(counts), "map"), "[]"); got != want {
			return fmt.Errorf("they are on %s", got)
		}
		d, err := c.client.AppsV1().Deployments("default").Get(ctx, name, metav1.GetOptions{})
		if err == nil && d.Status.AvailableReplicas != *d.Spec.Replicas {
			err = fmt.Errorf("%d are available", d.Status.AvailableReplicas)
		}
		return err
	})
}

// request calls a Service from the first two workers, each time over a new connection, until stop is
// called. The test fails if a request does.
func (c *testCluster) request(t *testing.T, name string) (stop func()) {
	t.Helper()
	target := c.service(t, "default", name).Spec.ClusterIP + ":80"
	running, cancel := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	stop = func() { cancel(); wg.Wait() }
	t.Cleanup(stop)
	for _, w := range c.workers[:2] {
		ask := func(ctx context.Context) error {
			_, err := caller{c: c, from: w.Machine}.ask(ctx, tcp, target)
			return err
		}
		c.await(t, time.Minute, "a response of "+name+" on "+w.Name, ask)
		wg.Go(func() {
			sent := 0
			wait.UntilWithContext(running, func(context.Context) {
				sent++
				if err := ask(context.WithoutCancel(running)); err != nil {
					t.Errorf("request %d from %s to %s: %v", sent, w.Name, name, err)
				}
			}, 10*time.Millisecond)
			t.Logf("%d requests from %s to %s", sent, w.Name, name)
		})
	}
	return stop
}
