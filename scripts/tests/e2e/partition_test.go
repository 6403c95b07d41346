package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/scripts/daemons"
)

const pinnedPod = `apiVersion: v1
kind: Pod
metadata: {name: pinned}
spec:
  nodeName: %s
  terminationGracePeriodSeconds: 1
  containers:
  - name: web
    image: ` + webRef + `
`

// connections counts those that the machine's kernel holds to servers.
func connections(w *daemons.Host) (int, error) {
	table, err := os.ReadFile(fmt.Sprintf("/proc/%d/net/tcp", w.PID()))
	if err != nil {
		return 0, err
	}
	const established, server = "01", ":2694" // the port, in hexadecimal digits
	n := 0
	for line := range strings.Lines(string(table)) {
		if f := strings.Fields(line); len(f) > 3 && strings.HasSuffix(f[2], server) && f[3] == established {
			n++
		}
	}
	return n, nil
}

// A worker whose packets were dropped until its kernel gave up every connection
// is used as before once they arrive again: all servers reach its logs. A pod of it that was
// replaced on another worker meanwhile ends.
func TestPartition(t *testing.T) {
	c := sharedCluster(t)
	p, w := c.sheepctl(t), c.workers[1]
	pinned := func(to *daemons.Host) {
		t.Helper()
		p.apply(t, fmt.Sprintf(pinnedPod, to.Name))
		p.run(t, "wait", "--for=condition=Ready", "pod/pinned", "--timeout=300s")
	}
	pinned(w)
	p.afterwards(t, "delete", "pod", "pinned", "--timeout=300s")
	replaced := filepath.Join(c.name, w.Name, "*"+p.run(t, "get", "pod", "pinned", "-o", "jsonpath={.metadata.uid}")+"*")
	if len(cgroupDirs(replaced)) == 0 {
		t.Fatalf("the test looks at nothing: there is no cgroup %s", replaced)
	}
	if n, err := connections(w); n == 0 || err != nil {
		t.Fatalf("%s has %d connections to servers: %v", w.Name, n, err)
	}
	t.Cleanup(func() { c.restore(t) })
	plug := func() {
		if err := w.Plug(); err != nil {
			t.Error(err)
		}
	}
	t.Cleanup(plug)
	if err := w.Unplug(); err != nil {
		t.Fatal(err)
	}
	c.await(t, 40*time.Second, "the end of all connections, and a node that is not Ready", func(ctx context.Context) error {
		n, err := connections(w)
		if err != nil || n > 0 {
			return fmt.Errorf("%d are left: %w", n, err)
		}
		node, err := c.client.CoreV1().Nodes().Get(ctx, w.Name, metav1.GetOptions{})
		if err == nil && nodeReady(node) {
			err = errors.New("it is Ready")
		}
		return err
	})
	p.run(t, "delete", "pod", "pinned", "--force", "--ignore-not-found") // the servers may have been faster
	pinned(c.workers[0])
	plug()
	c.await(t, 20*time.Second, "ready nodes", func(ctx context.Context) error { return c.nodesReady(ctx, len(c.workers)) })
	c.await(t, 20*time.Second, "the end of the replaced pod", func(context.Context) error {
		if left := cgroupDirs(replaced); len(left) > 0 {
			return fmt.Errorf("there is %s", left)
		}
		return nil
	})
	p.run(t, "delete", "pod", "pinned")
	pinned(w)
	for _, s := range c.servers {
		c.await(t, 30*time.Second, "logs through "+s.Name, func(context.Context) error {
			if out, code := p.try(t, "", "--server", "https://"+s.IP+":"+port, "logs", "pinned"); code != 0 {
				return errors.New(out)
			}
			return nil
		})
	}
}
