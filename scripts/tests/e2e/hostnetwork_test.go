package e2e

import (
	"context"
	"errors"
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// TestPodNetworkOnRealHosts: agents repair what administrators and clouds do to their network, or
// the Node and `network trace` say what is wrong.
//
//gate:release operations
func TestPodNetworkOnRealHosts(t *testing.T) {
	t.Parallel()
	testenv.Programs(t, "ip", "nft", "iptables-nft", "iptables-nft-restore")
	c := newCluster(t, 2, usualConfig)
	p, w1 := c.sheepctl(t), c.workers[0]
	ips := map[string]string{}
	for _, name := range []string{"w1", "w2"} {
		p.run(t, "run", name, "--image="+webRef, "--port=8080", "--expose", `--overrides={"spec":{"nodeName":"`+name+`"}}`)
		p.run(t, "wait", "--for=condition=Ready", "--timeout=300s", "pod/"+name)
		ips[name] = p.run(t, "get", "pod", name, "-o", "jsonpath={.status.podIP}")
	}
	admin := func(script string) {
		t.Helper()
		cmd := exec.Command("sh", "-ec", script)
		cmd.Stderr = t.Output()
		if err := w1.Run(cmd); err != nil {
			t.Fatalf("%s: %v", script, err)
		}
	}
	worksAfter := func(script string) {
		t.Helper()
		admin(script)
		began, timeout := time.Now(), 100*time.Millisecond
		c.await(t, 5*time.Second, "a call by DNS name after "+script, func(ctx context.Context) error {
			timeout += 20 * time.Millisecond
			ctx, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()
			got, err := w1.Get(ctx, "http://"+ips["w1"]+":8080/call/w2:8080")
			if err == nil && !strings.Contains(got, "w2 up") {
				err = errors.New(got)
			}
			return err
		})
		t.Logf("works %v after %s", time.Since(began).Round(time.Millisecond), script)
	}
	traced := func(target, want string) {
		t.Helper()
		out := p.run(t, "network", "trace", "w1", target)
		t.Log("\n" + out)
		if !strings.Contains(out, want) {
			t.Errorf("the trace does not say %q", want)
		}
	}
	worksAfter("true")
	worksAfter("ip route flush table all proto 83")
	worksAfter("echo 1 >/proc/sys/net/ipv4/ip_forward; echo 0 >/proc/sys/net/ipv4/ip_forward")

	// A switch that drops pod addresses, and a security group without WireGuard's port.
	admin(`nft 'table ip cloud { chain in { type filter hook prerouting priority -500; iifname eth0 ip saddr 10.42.0.0/16 drop; udp dport 9877 drop; }; }'`)
	c.awaitNetworkProblem(t, "PodNetworkUnreachable", "source/destination check")
	traced("w2:8080", "is not reached")
	worksAfter("nft delete table ip cloud")
	c.awaitNetworkProblem(t, "PodNetworkUnreachable", "")

	const reload = `printf '*filter\n:INPUT DROP\n:FORWARD DROP\n-A INPUT -m conntrack --ctstate ESTABLISHED -j ACCEPT\nCOMMIT\n' | iptables-nft-restore`
	worksAfter(reload)
	worksAfter(reload)
	traced("w2:8080", "accepts the cluster's traffic")
	traced(w1.IP+":22", "must accept 22/TCP")
	admin("iptables-nft -I FORWARD -p tcp --dport 25 -j DROP")
	traced(ips["w2"]+":25", "not verified")

	w1.Daemon.Args = append(w1.Daemon.Args, "--host-firewall=off", "--pod-mtu=1400")
	if err := errors.Join(w1.Daemon.Kill(), w1.Daemon.Start()); err != nil {
		t.Fatal(err)
	}
	c.awaitNetworkProblem(t, "HostFirewallBlocksPods", "iptables -I FORWARD")
	traced(ips["w2"]+":8080", "dropped by the firewall of node w1")
	traced("w2:8080", "10.43.0.10:53: dropped")
	worksAfter("iptables-nft -P INPUT ACCEPT; iptables-nft -P FORWARD ACCEPT")
	c.awaitNetworkProblem(t, "HostFirewallBlocksPods", "")
	admin("ip link | grep -q 'shp.* mtu 1400'")
}

// awaitNetworkProblem waits for a condition of node w1 with that text and for its event. Without
// a text it waits for the condition's end.
func (c *testCluster) awaitNetworkProblem(t *testing.T, kind, text string) {
	t.Helper()
	c.await(t, 30*time.Second, kind, func(ctx context.Context) error {
		node, err := c.client.CoreV1().Nodes().Get(ctx, "w1", metav1.GetOptions{})
		if err != nil {
			return err
		}
		message := ""
		for _, condition := range node.Status.Conditions {
			if string(condition.Type) == kind {
				message = condition.Message
			}
		}
		if !strings.Contains(message, text) || text == "" && message != "" {
			return fmt.Errorf("the condition says %q, want %q", message, text)
		}
		events, err := c.client.CoreV1().Events("").List(ctx, metav1.ListOptions{FieldSelector: "involvedObject.name=w1,reason=" + kind})
		if err == nil && len(events.Items) == 0 {
			err = errors.New("no event")
		}
		return err
	})
}
