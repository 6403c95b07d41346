package e2e

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/scripts/daemons"
)

const namedPods = `apiVersion: v1
kind: Service
metadata: {name: db}
spec: {clusterIP: None, selector: {app: db}, ports: [{port: 8080}]}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  replicas: 3
  serviceName: db
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: db}}
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 1
      affinity:
        podAntiAffinity:
          requiredDuringSchedulingIgnoredDuringExecution:
          - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: db}}}
      containers: [{name: db, image: ` + webRef + `}]
`

// TestOwnNameOutlastsAFrozenAgent stops the agent of db-0. The pod leaves the Service's name, and keeps its own.
func TestOwnNameOutlastsAFrozenAgent(t *testing.T) {
	c := newCluster(t, 3, usualConfig+"node-monitor-grace: 5m\n")
	p := c.sheepctl(t)
	p.apply(t, namedPods)
	p.run(t, "rollout", "status", "statefulset/db", "--timeout=300s")
	named, client := c.pod(t, "default", "db-0"), c.pod(t, "default", "db-1")
	workerOf := func(node string) *daemons.Host {
		return c.workers[slices.IndexFunc(c.workers, func(w *daemons.Host) bool { return w.Name == node })]
	}
	lookUp := func(ctx context.Context, name string) (string, error) {
		address := net.JoinHostPort(client.Status.PodIP, "8080")
		return workerOf(client.Spec.NodeName).Get(ctx, "http://"+address+"/lookup/host/"+name)
	}
	awaitService := func(addresses int) {
		t.Helper()
		c.await(t, time.Minute, fmt.Sprint(addresses, " addresses of db"), func(ctx context.Context) error {
			found, err := lookUp(ctx, "db")
			if err == nil && len(strings.Fields(found)) != addresses {
				err = fmt.Errorf("it has %s", found)
			}
			return err
		})
	}
	awaitService(3)

	agent := workerOf(named.Spec.NodeName).Daemon
	noError(t, agent.Signal(syscall.SIGSTOP))
	awaitService(2)
	if found, err := lookUp(t.Context(), "db-0.db"); err != nil || found != named.Status.PodIP {
		t.Errorf("db-0.db is %q, %v; want %s", found, err, named.Status.PodIP)
	}
	noError(t, agent.Signal(syscall.SIGCONT))
	awaitService(3)
}
