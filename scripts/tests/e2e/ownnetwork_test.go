package e2e

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// TestServerWithoutTheClustersCIDRs lets a server lead that has only the defaults, and then adds a node.
func TestServerWithoutTheClustersCIDRs(t *testing.T) {
	c := newCluster(t, 0, steadyConfig+"cluster-cidr: 10.64.0.0/12\nservice-cidr: 172.20.0.0/16\nnode-mask: 26\n")
	p := c.sheepctl(t)
	s4, err := c.addHost("s4", 4, "--mode", "server", "--name", "s4", "--join", c.servers[0].IP+":"+port, "--token-file", c.token("server"))
	noError(t, err)
	c.servers = append(c.servers, s4)
	noError(t, s4.Daemon.Start())
	c.awaitOutput(t, p, "cluster promote s4", "")
	c.awaitOutput(t, p, "cluster transfer s4", "")
	noError(t, c.addWorker(1))
	c.await(t, time.Minute, "the node", func(ctx context.Context) error { return c.nodesReady(ctx, 1) })

	p.run(t, "--server", "https://"+net.JoinHostPort(s4.IP, port), "create", "service", "clusterip", "web", "--tcp=80")
	if ip := c.service(t, "default", "web").Spec.ClusterIP; !strings.HasPrefix(ip, "172.20.") {
		t.Errorf("a new Service has %s", ip)
	}
	node, err := c.client.CoreV1().Nodes().Get(t.Context(), "w1", metav1.GetOptions{})
	noError(t, err)
	if node.Spec.PodCIDR != "10.64.0.0/26" {
		t.Errorf("a new node has %s", node.Spec.PodCIDR)
	}
	p.run(t, "--server", "https://"+net.JoinHostPort(s4.IP, port), "--tls-server-name", "172.20.0.1", "get", "nodes")
	if out, _ := p.try(t, "", "doctor"); strings.Contains(out, "disagree on cluster-cidr") || strings.Contains(out, "disagree on node-mask") {
		t.Error(out)
	}
}

// TestPortsLentAtTheClustersVIP serves port 1883 at the address of the sites and the API.
func TestPortsLentAtTheClustersVIP(t *testing.T) {
	const vip = "10.99.0.50"
	c := newCluster(t, 2, "vip: "+vip+"\n")
	p, visitor := c.sheepctl(t), caller{c: c, from: c.desk}
	p.apply(t, strings.Replace(manifest("web", 1), "port: 80,", "port: 1883,", 1))
	p.run(t, "patch", "service", "web", "-p", `{"spec":{"type":"LoadBalancer"}}`)
	p.run(t, "rollout", "status", "deployment/web", "--timeout=300s")
	pod := p.run(t, "get", "pods", "-o", "jsonpath={.items[0].metadata.name}")
	const lend = "annotate namespace default --overwrite shepherd.io/vip-ports=1883"
	c.awaitOutput(t, p, "describe service web", "sheepctl "+lend)
	p.run(t, strings.Fields(lend)...)
	visitor.reaches(t, tcp, vip+":1883", pod)
	c.awaitOutput(t, p, "get service web", vip)

	owner := func() string {
		return c.service(t, "kube-system", wire.IngressService).Annotations[wire.AnnotationVIPOwner]
	}
	before := owner()
	p.run(t, "cordon", before)
	testenv.Until(t, "the VIP's move", func() bool { return owner() != before })
	visitor.reaches(t, tcp, vip+":1883", pod)
	p.run(t, "--server", "https://"+net.JoinHostPort(vip, port), "get", "nodes")

	p.run(t, "annotate", "namespace", "default", "shepherd.io/vip-ports-")
	visitor.reaches(t, tcp, vip+":1883")
}
