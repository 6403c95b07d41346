package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

const publishedMembers = `---
apiVersion: v1
kind: Service
metadata: {name: peers}
spec: {clusterIP: None, publishNotReadyAddresses: true, selector: {app: db}, ports: [{port: 8080}]}
`

// TestTraefikDropsAnUnpluggedMember runs a proxy that reads EndpointSlices itself. The node never becomes
// NotReady, so only the early failover can take the pod from it.
//
//gate:release operations
func TestTraefikDropsAnUnpluggedMember(t *testing.T) {
	testenv.Long(t)
	program := testenv.Fetched(t, "traefik")
	c := newCluster(t, 3, usualConfig+"node-monitor-grace: 30m\n")
	p := c.sheepctl(t)
	p.apply(t, namedPods+publishedMembers)
	p.run(t, "create", "ingress", "db", "--rule=/*=db:8080", "--rule=/peers=peers:8080")
	p.run(t, "rollout", "status", "statefulset/db", "--timeout=300s")
	named, client := c.pod(t, "default", "db-0"), c.pod(t, "default", "db-1")
	workerOf := func(node string) *daemons.Host {
		return c.workers[slices.IndexFunc(c.workers, func(w *daemons.Host) bool { return w.Name == node })]
	}
	victim, proxy := workerOf(named.Spec.NodeName), workerOf(client.Spec.NodeName)

	traefik := &daemons.Daemon{Path: "env", Machine: proxy.Machine, Log: filepath.Join(c.dir, "traefik.log")}
	noError(t, traefik.Start("-i", "KUBECONFIG="+c.kubeconfig(), program, "--providers.kubernetesIngress",
		"--providers.providersThrottleDuration=0s", // otherwise it applies no change for 2 s after its start
		"--global.checkNewVersion=false", "--global.sendAnonymousUsage=false",
		"--entryPoints.web.address=:8001", "--entryPoints.traefik.address=:8002", "--api.insecure"))
	t.Cleanup(func() {
		noError(t, traefik.Kill())
		if t.Failed() {
			t.Logf("Traefik's log ends with\n%s", traefik.Tail(20))
		}
	})
	c.awaitTraefikServers(t, proxy, "db", 3)
	c.awaitTraefikServers(t, proxy, "peers", 3)
	c.awaitPeers(t)

	noError(t, victim.Unplug())
	unplugged := time.Now()
	c.awaitTraefikServers(t, proxy, "db", 2)
	t.Logf("Traefik has dropped the pod after %v", time.Since(unplugged).Round(time.Millisecond))
	c.awaitTraefikServers(t, proxy, "peers", 2)
	for range 10 {
		if page, err := proxy.Get(t.Context(), "http://"+proxy.IP+":8001/"); err != nil || !strings.HasPrefix(page, "db-") {
			t.Fatalf("Traefik responds with %q, %v", page, err)
		}
	}
	lookUp := "http://" + client.Status.PodIP + ":8080/lookup/host/"
	c.await(t, 10*time.Second, "two addresses of db", func(ctx context.Context) error {
		found, err := proxy.Get(ctx, lookUp+"db")
		if err == nil && len(strings.Fields(found)) != 2 {
			err = fmt.Errorf("it has %s", found)
		}
		return err
	})
	found, err := proxy.Get(t.Context(), lookUp+"db-0.db")
	if err != nil || found != named.Status.PodIP {
		t.Errorf("db-0.db is %q, %v; want %s", found, err, named.Status.PodIP)
	}

	noError(t, victim.Plug())
	c.awaitTraefikServers(t, proxy, "db", 3)
}

// awaitTraefikServers asks Traefik's API how many pods of a Service get its requests.
func (c *testCluster) awaitTraefikServers(t *testing.T, proxy *daemons.Host, service string, want int) {
	t.Helper()
	url := "http://" + proxy.IP + ":8002/api/http/services/default-" + service + "-8080@kubernetes"
	c.await(t, 10*time.Second, fmt.Sprintf("%d servers of %s", want, service), func(ctx context.Context) error {
		text, err := proxy.Get(ctx, url)
		if err != nil {
			return err
		}
		var got struct{ LoadBalancer struct{ Servers []any } }
		if err := json.Unmarshal([]byte(text), &got); err != nil {
			return err
		}
		if len(got.LoadBalancer.Servers) != want {
			return fmt.Errorf("it has %v", got.LoadBalancer.Servers)
		}
		return nil
	})
}
