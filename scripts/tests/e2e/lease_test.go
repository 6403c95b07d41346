package e2e

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/vishvananda/netlink"
	"github.com/vishvananda/netlink/nl"
	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/tools/clientcmd"

	"github.com/shepherd-project/shepherd/scripts/daemons"
)

// TestLeaseOutlivesUnpluggedServer: a controller with client-go's default leader election keeps
// its Lease, and its watches deliver, when the server behind its connection loses its cable.
//
//gate:release outages
func TestLeaseOutlivesUnpluggedServer(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, usualConfig)
	c.importProgram(t, ingressOrGiven(t), "e2e/ingress:1")
	p := c.sheepctl(t)
	p.namespace = "ingress"
	p.run(t, "create", "namespace", p.namespace)
	p.apply(t, ingressChart+"---\n"+ingressOf("site", 1))
	p.run(t, "rollout", "status", "deployment/ingress", "--timeout=300s")
	published := func(version int) {
		t.Helper()
		c.await(t, 10*time.Second, "the controller's work", func(ctx context.Context) error {
			return c.ingressesShow(ctx, 1, fmt.Sprintf("10.99.1.%d v%[1]d.example", version))
		})
	}
	published(1)
	holder := c.ingressLeader(t)
	lost := c.serverOf(t, strings.TrimSpace(p.run(t, "get", "pod", holder, "-o", "jsonpath={.status.podIP}")))
	if c.leader(t) != lost { // the worst case includes an election
		p.run(t, "cluster", "transfer", lost.Name)
	}
	t.Logf("unplugging %s; the leader is %s", lost.Name, c.leader(t).Name)

	// The test's own clients move to another server.
	other := c.servers[(slices.Index(c.servers, lost)+1)%len(c.servers)]
	config, err := clientcmd.BuildConfigFromFlags("https://"+other.IP+":"+port, c.kubeconfig())
	if err != nil {
		t.Fatal(err)
	}
	config.Dial, config.QPS = c.desk.Dial, -1
	if c.client, err = kubernetes.NewForConfig(config); err != nil {
		t.Fatal(err)
	}
	if err := lost.Unplug(); err != nil {
		t.Fatal(err)
	}
	cut := time.Now()
	c.await(t, 15*time.Second, "a renewal", func(ctx context.Context) error {
		lease, err := c.client.CoordinationV1().Leases("ingress").Get(ctx, "ingress-leader", metav1.GetOptions{})
		if err == nil && !lease.Spec.RenewTime.After(cut) {
			err = errors.New("none since the cable was pulled")
		}
		return err
	})
	t.Logf("renewed %v after the cable was pulled", time.Since(cut))
	if out, code := p.try(t, ingressOf("site", 2), "--server", config.Host, "apply", "-f", "-"); code != 0 {
		t.Fatal(out)
	}
	published(2)
	if now := c.ingressLeader(t); now != holder {
		t.Errorf("%s holds the Lease, not %s", now, holder)
	}
	for name, restarts := range c.ingressPods(t) {
		if restarts != 0 {
			t.Errorf("%s was restarted %d times", name, restarts)
		}
	}
}

// serverOf finds the server that a pod of the first worker is connected to.
func (c *testCluster) serverOf(t *testing.T, podIP string) *daemons.Host {
	t.Helper()
	ns, err := netns.GetFromPid(c.workers[0].PID())
	if err != nil {
		t.Fatal(err)
	}
	defer ns.Close()
	h, err := netlink.NewHandleAt(ns, unix.NETLINK_NETFILTER)
	if err != nil {
		t.Fatal(err)
	}
	defer h.Close()
	flows, err := h.ConntrackTableList(netlink.ConntrackTable, unix.AF_INET)
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range flows {
		tcp, ok := f.ProtoInfo.(*netlink.ProtoInfoTCP)
		for _, s := range c.servers {
			if ok && tcp.State == nl.TCP_CONNTRACK_ESTABLISHED && f.Forward.SrcIP.String() == podIP && f.Reverse.SrcIP.String() == s.IP {
				return s
			}
		}
	}
	t.Fatalf("%s has no connection to a server: %v", podIP, flows)
	return nil
}
