package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/scripts/daemons"
)

// fencedSet writes to one claim, which every worker can reach.
const fencedSet = `apiVersion: v1
kind: PersistentVolume
metadata: {name: fenced}
spec: {capacity: {storage: 1Mi}, accessModes: [ReadWriteOnce], storageClassName: everywhere, hostPath: {path: %s}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  serviceName: db
  selector: {matchLabels: {app: db}}
  volumeClaimTemplates:
  - metadata: {name: data}
    spec: {accessModes: [ReadWriteOnce], storageClassName: everywhere, resources: {requests: {storage: 1Mi}}}
  template:
    metadata: {labels: {app: db}, annotations: {shepherd.io/fence-after: 15s}}
    spec:
      terminationGracePeriodSeconds: 1
      containers: [{name: web, image: %s, args: [-write, /data/log], volumeMounts: [{name: data, mountPath: /data}]}]
`

// TestFence takes a worker away from a fenced pod in the ways in which its program could go on,
// and gives it back. The pod is replaced each time, and no two of its runs ever write to its
// claim at once.
func TestFence(t *testing.T) {
	c := sharedCluster(t)
	t.Cleanup(func() { c.restore(t) })
	dir := filepath.Join(c.dir, "fenced")
	if err := errors.Join(os.Mkdir(dir, 0o700), os.Chmod(dir, 0o777)); err != nil { // the program is not root
		t.Fatal(err)
	}
	p := emptySpace(t, c, "fence")
	p.afterwards(t, "delete", "pv", "fenced", "--wait=false")
	p.apply(t, fmt.Sprintf(fencedSet, dir, webRef))
	p.run(t, "rollout", "status", "statefulset/db", "--timeout=300s")
	runs := 1
	for _, loss := range []struct {
		name       string
		take, give func(w *daemons.Host) error
	}{
		{"no network", (*daemons.Host).Unplug, (*daemons.Host).Plug},
		{"agent and shims stopped",
			func(w *daemons.Host) error {
				return errors.Join(signalShims(w, syscall.SIGSTOP), w.Daemon.Signal(syscall.SIGSTOP))
			},
			func(w *daemons.Host) error {
				return errors.Join(w.Daemon.Signal(syscall.SIGCONT), signalShims(w, syscall.SIGCONT))
			}},
	} {
		before := c.pod(t, "fence", "db-0")
		w := c.workers[slices.IndexFunc(c.workers, func(w *daemons.Host) bool { return w.Name == before.Spec.NodeName })]
		began := time.Now()
		if err := loss.take(w); err != nil {
			t.Fatal(err)
		}
		give := sync.OnceFunc(func() {
			if err := loss.give(w); err != nil {
				t.Error(err)
			}
		})
		t.Cleanup(give)
		runs++
		c.await(t, time.Minute, loss.name+": another run on the other worker", func(ctx context.Context) error {
			now, err := c.client.CoreV1().Pods("fence").Get(ctx, "db-0", metav1.GetOptions{})
			if err != nil {
				return err
			}
			if now.UID == before.UID || now.Spec.NodeName == w.Name {
				return fmt.Errorf("it is pod %s on %s, deleted at %v", now.UID, now.Spec.NodeName, now.DeletionTimestamp)
			}
			return wrote(dir, runs)
		})
		t.Logf("%s: replaced after %v", loss.name, time.Since(began).Round(time.Millisecond))
		give()
		c.await(t, 30*time.Second, "ready nodes", func(ctx context.Context) error { return c.nodesReady(ctx, len(c.workers)) })
		if err := wrote(dir, runs); err != nil {
			t.Errorf("%s, and the worker is back: %v", loss.name, err)
		}
	}
}

// wrote fails unless that many runs have written, one after the other.
func wrote(dir string, want int) error {
	runs, err := daemons.Writers(filepath.Join(dir, "log"))
	if err == nil && runs != want {
		err = fmt.Errorf("%d runs have written, want %d", runs, want)
	}
	return err
}

// signalShims sends a signal to the shims of all pods of a worker.
func signalShims(w *daemons.Host, s syscall.Signal) error {
	lists, err := filepath.Glob("/sys/fs/cgroup/pids" + w.Cgroup + "/pod-*/_shim/cgroup.procs")
	if v2, err := filepath.Glob("/sys/fs/cgroup" + w.Cgroup + "/pod-*/_shim/cgroup.procs"); err == nil {
		lists = append(lists, v2...)
	}
	errs := []error{err}
	for _, list := range lists {
		text, err := os.ReadFile(list)
		errs = append(errs, err)
		for _, f := range strings.Fields(string(text)) {
			var pid int
			if _, err := fmt.Sscan(f, &pid); err != nil {
				errs = append(errs, err)
			} else if err := syscall.Kill(pid, s); err != syscall.ESRCH {
				errs = append(errs, err)
			}
		}
	}
	return errors.Join(errs...)
}
