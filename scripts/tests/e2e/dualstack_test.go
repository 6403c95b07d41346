package e2e

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/scripts/machines"
)

const dualStackObjects = `apiVersion: v1
kind: Service
metadata: {name: both}
spec: {type: LoadBalancer, ipFamilyPolicy: RequireDualStack, selector: {role: server}, ports: [{port: 80, targetPort: 8080}]}
---
apiVersion: v1
kind: Service
metadata: {name: six}
spec: {ipFamilies: [IPv6], selector: {role: server}, ports: [{name: tcp, port: 80, targetPort: 8080}, {name: udp, port: 80, targetPort: 8080, protocol: UDP}]}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: six}
spec: {ingressClassName: shepherd, defaultBackend: {service: {name: six, port: {number: 80}}}}
`

// TestDualStack adds IPv6 to a cluster with a running pod.
func TestDualStack(t *testing.T) {
	c := newClusterOn(t, machines.DualStack, 2, usualConfig)
	p := space(t, c, "dual", webPod("old", "w1", "old", ""))
	old := c.pod(t, p.namespace, "old")

	config := "cluster-cidr: 10.42.0.0/16,fd00:42::/48\nservice-cidr: 10.43.0.0/16,fd00:43::/112\n" +
		"load-balancer-range: [10.99.0.200-10.99.0.220, 'fd00:99::200-fd00:99::220']\n"
	if err := os.WriteFile(filepath.Join(c.dir, "server.yaml"), []byte(config), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, s := range c.servers {
		if err := s.Daemon.Kill(); err != nil {
			t.Fatal(err)
		}
	}
	c.restore(t)
	for _, w := range c.workers {
		p.run(t, "wait", "node", w.Name, "--for=jsonpath={.status.addresses[1].address}="+w.IP6, "--timeout=300s")
		c.await(t, time.Minute, "the IPv6 pod CIDR on "+w.Name, func(context.Context) error {
			if log := w.Daemon.Tail(1000); !strings.Contains(log, "fd00:42:") {
				return fmt.Errorf("its log ends with %s", w.Daemon.Tail(3))
			}
			return nil
		})
	}

	p.apply(t, webPod("client", "w1", "client", "")+webPod("server", "w2", "server", ", ports: [{containerPort: 8080, hostPort: 8081}]")+hostPod+"---\n"+dualStackObjects)
	p.run(t, "wait", "--for=condition=Ready", "pod", "--all", "--timeout=300s")
	server, host := c.pod(t, p.namespace, "server").Status, c.pod(t, p.namespace, "host").Status
	if len(server.PodIPs) != 2 || len(server.HostIPs) != 2 || len(host.PodIPs) != 2 || host.PodIPs[1].IP != c.workers[0].IP6 {
		t.Fatalf("pod IPs %v on host IPs %v, and %v on the host network", server.PodIPs, server.HostIPs, host.PodIPs)
	}
	if now := c.pod(t, p.namespace, "old").Status; len(now.PodIPs) != 1 || now.PodIP != old.Status.PodIP || now.ContainerStatuses[0].RestartCount != 0 {
		t.Errorf("the pod that ran before has changed: %+v", now)
	}
	client, desk := c.caller(t, p.namespace, "client"), caller{c: c, from: c.desk}
	direct := net.JoinHostPort(server.PodIPs[1].IP, "8080")
	client.reaches(t, tcp, direct, "server")
	client.reaches(t, tcp, "six:80", "server")
	client.reaches(t, udp, "six:80", "server")
	client.reaches(t, tcp, "both:80", "server")
	c.caller(t, p.namespace, "old").reaches(t, tcp, "both:80", "server")
	desk.reaches(t, tcp, net.JoinHostPort(c.workers[1].IP6, "8081"), "server")
	// Not with the command wait, which fails on a list that is still too short.
	c.awaitOutput(t, p, "get service both -o jsonpath={.status.loadBalancer.ingress[1].ip}", "fd00:99::")
	both := c.service(t, p.namespace, "both")
	desk.reaches(t, tcp, fmt.Sprintf("[%s]:%d", c.workers[0].IP6, both.Spec.Ports[0].NodePort), "server")
	for _, vip := range both.Status.LoadBalancer.Ingress {
		desk.reaches(t, tcp, net.JoinHostPort(vip.IP, "80"), "server")
	}
	c.awaitOutput(t, p, "get ingress six -o jsonpath={.status.loadBalancer.ingress[1].ip}", "fd00:99::")
	ingress, err := c.client.NetworkingV1().Ingresses(p.namespace).Get(t.Context(), "six", metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	for _, in := range ingress.Status.LoadBalancer.Ingress {
		desk.reaches(t, tcp, net.JoinHostPort(in.IP, "80"), "server")
	}

	p.apply(t, policy("friends", "podSelector: {matchLabels: {role: server}}, ingress: [{from: [{podSelector: {matchLabels: {friend: 'yes'}}}]}]"))
	client.reaches(t, tcp, direct)
	p.run(t, "label", "pod", "client", "friend=yes")
	client.reaches(t, tcp, direct, "server")
}
