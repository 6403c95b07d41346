//go:build linux

package outages

import (
	"context"
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// TestCostsOfReplicatedVolumes counts the requests of each command, which must not grow with the nodes and volumes
// that it leaves alone. With -v it prints them, and the time on the bubble's clock, in which work takes no time.
//
//gate:release data
func TestCostsOfReplicatedVolumes(t *testing.T) {
	testenv.Long(t)
	testenv.Root(t)
	small, large := costsOfReplicatedVolumes(t, 3), costsOfReplicatedVolumes(t, 30)
	for command, requests := range large {
		if requests > 2*small[command] {
			t.Errorf("%s sends %d requests among 30 nodes and volumes, and %d among 3", command, requests, small[command])
		}
	}
}

func costsOfReplicatedVolumes(t *testing.T, size int) map[string]int64 {
	costs := map[string]int64{}
	inLab(t, func(l *lab) {
		p := &dataPair{lab: l, replicas: 1, class: "local"}
		p.install()
		o := &operator{dataPair: p, ctx: l.Context()}
		for len(l.allMachines()) < size {
			_, err := o.addNode()
			l.must(err)
		}
		l.create(fmt.Sprintf(otherDatabases, size-1))
		l.await("the other databases run", func() bool { return len(l.runningOn("other-")) == size-1 })

		var requests atomic.Int64
		config := rest.CopyConfig(l.cluster.Config)
		config.Wrap(func(next http.RoundTripper) http.RoundTripper { return countingTransport{next, &requests} })
		api, err := kubernetes.NewForConfig(config)
		l.must(err)
		client := o.client()
		client.API = api.CoreV1()
		measure := func(command string, run func(context.Context) error) {
			requests.Store(0)
			began := time.Now()
			l.must(run(o.ctx))
			costs[command] = requests.Load()
			l.Logf("size=%d\t%8v\t%3d requests\t%s", size, time.Since(began).Round(time.Millisecond), costs[command], command)
		}
		measure("replicate", func(ctx context.Context) error { return client.Replicate(ctx, o.claim(), "", true) })
		measure("compare", func(ctx context.Context) error { return client.Compare(ctx, o.claim()) })
		measure("rebuild", func(ctx context.Context) error { return client.Rebuild(ctx, o.claim(), "") })
		measure("list", func(ctx context.Context) error { return client.List(ctx, "", client.Agents().Get) })
	})
	return costs
}

const otherDatabases = `apiVersion: apps/v1
kind: StatefulSet
metadata: {name: other, namespace: default}
spec:
  replicas: %d
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: other}}
  template:
    metadata: {labels: {app: other}}
    spec:
      automountServiceAccountToken: false
      containers: [{name: db, image: "db:1", command: [serve], volumeMounts: [{name: data, mountPath: /data}]}]
  volumeClaimTemplates:
  - {metadata: {name: data}, spec: {storageClassName: replicated, accessModes: [ReadWriteOnce], resources: {requests: {storage: 64Mi}}}}`

type countingTransport struct {
	next     http.RoundTripper
	requests *atomic.Int64
}

func (c countingTransport) RoundTrip(req *http.Request) (*http.Response, error) {
	c.requests.Add(1)
	return c.next.RoundTrip(req)
}
