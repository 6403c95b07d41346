package e2e

import (
	"context"
	"fmt"
	"strings"
	"testing"
	"time"
)

// TestCloudController does what a cloud controller does: it replaces the addresses of the Nodes,
// initializes a new one, and probes the health port.
//
//gate:release operations
func TestCloudController(t *testing.T) {
	c := ownCluster(t, 1)
	w2, err := c.addHost("w2", 12, "--mode", "agent", "--node-name", "w2", "--heartbeat-interval", "1s", "--node-status-interval", "1s", keepImages,
		"--cloud-provider", "external", "--provider-id", "test://2", "--join", c.servers[0].IP+":"+port, "--token-file", c.token("agent"))
	if err != nil {
		t.Fatal(err)
	}
	c.workers = append(c.workers, w2)
	for _, image := range images {
		if err := importImage(w2, image); err != nil {
			t.Fatal(err)
		}
	}
	if err := bootWorker(w2); err != nil {
		t.Fatal(err)
	}
	c.await(t, time.Minute, "both nodes", func(ctx context.Context) error { return c.nodesReady(ctx, 2) })
	p := c.sheepctl(t)
	get := func(node, path string) string { return p.run(t, "get", "node", node, "-o", "jsonpath="+path) }
	if spec := get("w2", "{.spec}"); !strings.Contains(spec, "node.cloudprovider.kubernetes.io/uninitialized") || !strings.Contains(spec, "test://2") {
		t.Fatalf("the spec of a node that waits for its cloud controller: %s", spec)
	}
	for i, w := range c.workers {
		p.run(t, "wait", "node", w.Name, `--for=jsonpath={.metadata.annotations.shepherd\.io/node-ip}=`+w.IP, "--timeout=300s")
		p.run(t, "patch", "node", w.Name, "--subresource=status", "--type=merge", "-p",
			fmt.Sprintf(`{"status":{"addresses":[{"type":"Hostname","address":%q},{"type":"ExternalIP","address":"203.0.113.%d"}]}}`, w.Name, i+1))
	}
	p.run(t, "taint", "node", "w2", "node.cloudprovider.kubernetes.io/uninitialized-")
	const heartbeat = `{.status.conditions[?(@.type=="Ready")].lastHeartbeatTime}`
	before := get("w2", heartbeat)
	c.await(t, time.Minute, "the agent's next report", func(context.Context) error {
		if get("w2", heartbeat) == before {
			return fmt.Errorf("the last one is of %s", before)
		}
		return nil
	})
	if got := get("w2", "{.status.addresses[*].address}"); strings.TrimSpace(got) != "w2 203.0.113.2" {
		t.Errorf("the agent changed the cloud controller's addresses to %q", got)
	}

	pods := space(t, c, "cloud", webPod("client", "w1", "client", "")+webPod("back", "w2", "back", "")+hostPod)
	c.caller(t, pods.namespace, "client").reaches(t, tcp, c.pod(t, pods.namespace, "back").Status.PodIP+":8080", "back")
	if ip := c.pod(t, pods.namespace, "host").Status.PodIP; ip != c.workers[0].IP {
		t.Errorf("a pod on the host's network has the IP %q", ip)
	}

	health := func(want string) {
		c.await(t, time.Minute, "a health port that says "+want, func(ctx context.Context) error {
			if text, err := c.desk.Get(ctx, "http://"+w2.IP+":10256/healthz"); !strings.Contains(text, want) {
				return fmt.Errorf("%q, %v", text, err)
			}
			return nil
		})
	}
	health(`"healthy":true`)
	p.run(t, "taint", "node", "w2", "ToBeDeletedByClusterAutoscaler=1:NoSchedule")
	health(`"healthy":false`)
}
