package world

import (
	"errors"
	"fmt"
	"net/http"
	"runtime/metrics"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/shepherd-project/shepherd/cluster/server"
	"github.com/shepherd-project/shepherd/scripts/sim/internal/plan"
	"github.com/shepherd-project/shepherd/scripts/sim/internal/workload"
)

const (
	smallMemory, largeMemory = 48 << 20, 16 << 30
	// fillBytes is the size of the objects that fill the state.
	fillBytes = 256 << 10

	// Each of the largeSets ReplicaSets asks for 15 MB of pods.
	largeSets, largeSetsPath = 24, "/apis/apps/v1/namespaces/kube-public/replicasets"
	largeSet                 = `{"metadata":{"name":"large-%[1]d"},"spec":{"replicas":0,"selector":{"matchLabels":{"set":"%[1]d"}},
		"template":{"metadata":{"labels":{"set":"%[1]d"}},"spec":{"containers":[{"name":"a","image":"a","args":["%030000[1]d"]}]}}}}`
	// maxBurstBytes limits what the whole simulation allocates in one instant.
	maxBurstBytes = 192 << 20
)

func (s *serverDaemon) isSmall() bool {
	return slices.ContainsFunc(s.w.plan.Faults, func(f plan.Fault) bool { return f.Kind == plan.Small && f.Target == s.Name })
}

// limitMemory gives the server its memory, in a run with a small one.
func (s *serverDaemon) limitMemory(cfg *server.Config) {
	if !s.w.plan.Has(plan.Small) {
		return
	}
	cfg.DefaultStorageQuota, cfg.API.MemoryLimit = true, new(atomic.Int64)
	cfg.API.MemoryLimit.Store(largeMemory)
	if s.isSmall() {
		cfg.API.MemoryLimit.Store(smallMemory)
	}
}

// fillState writes until the storage quota refuses, while the small server is down and after a
// restart of the leader. The state must then fit that server, whatever the faults did to the members.
func (w *world) fillState() bool {
	small := slices.IndexFunc(w.servers, (*serverDaemon).isSmall)
	if small < 0 {
		return true
	}
	for i := range largeSets {
		w.writeToLeader(http.MethodPost, largeSetsPath, fmt.Sprintf(largeSet, i))
	}
	time.Sleep(5 * time.Second) // the leader polls a server that has just joined
	restart := w.servers[small].hold()
	if leader := w.leader(); leader != nil {
		leader.hold()()
	}
	body := fmt.Sprintf(`{"metadata":{"generateName":"fill-"},"data":{"a":%q}}`, strings.Repeat("x", fillBytes))
	full := w.await("the storage quota is reached", func() error {
		leader := w.leader()
		if leader == nil {
			return errors.New("no server leads")
		}
		size := leader.running.Store().View().Size()
		err := w.sendTo(leader, http.MethodPost, "/api/v1/namespaces/kube-public/configmaps", body)
		status, ok := errors.AsType[*workload.StatusError](err)
		refused := ok && status.Code == http.StatusInsufficientStorage
		if size > smallMemory/10+fillBytes || refused && size < smallMemory/10-2*fillBytes {
			w.trace.Failf("state size", "the state has %d bytes for a server of %d, and the next write gets: %v", size, smallMemory, err)
		}
		if refused {
			return nil
		}
		return errors.Join(fmt.Errorf("the state has %d bytes", size), err)
	})
	restart()
	return full && w.await("the small server catches up", w.whole) && w.inheritBacklog()
}

// inheritBacklog scales the large ReplicaSets up, and kills the leader. Its successor finds all the
// work at once. A pass takes no simulated time, so its memory shows as a burst of allocations.
func (w *world) inheritBacklog() bool {
	for i := range largeSets {
		w.writeToLeader(http.MethodPatch, fmt.Sprint(largeSetsPath, "/large-", i, "/scale"), `{"spec":{"replicas":500}}`)
	}
	if leader := w.leader(); leader != nil {
		leader.hold()()
	}
	allocated := []metrics.Sample{{Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(allocated)
	for end := time.Now().Add(2 * time.Second); time.Now().Before(end) && !w.trace.Failed(); {
		before := allocated[0].Value.Uint64()
		time.Sleep(time.Millisecond)
		metrics.Read(allocated)
		if allocated[0].Value.Uint64()-before > maxBurstBytes {
			w.trace.Failf("pass size", "over %d MB were allocated at once", maxBurstBytes>>20)
		}
	}
	w.writeToLeader(http.MethodDelete, largeSetsPath, "")
	return w.await("the servers have survived the backlog", w.whole)
}

// writeToLeader repeats a write until it has been applied.
func (w *world) writeToLeader(method, path, body string) {
	w.await(method+" "+path, func() error {
		leader := w.leader()
		if leader == nil {
			return errors.New("no server leads")
		}
		err := w.sendTo(leader, method, path, body)
		if status, ok := errors.AsType[*workload.StatusError](err); ok && method == http.MethodPost && status.Code == http.StatusConflict {
			return nil
		}
		return err
	})
}
