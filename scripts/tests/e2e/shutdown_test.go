package e2e

import (
	"context"
	"fmt"
	"strings"
	"syscall"
	"testing"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

const nonRootPod = `apiVersion: v1
kind: Pod
metadata: {name: plain}
spec:
  securityContext: {runAsUser: 1000, runAsGroup: 1000}
  containers:
  - name: web
    image: ` + webRef + `
    readinessProbe: {httpGet: {port: 8080, path: /lookup/host/kubernetes}, periodSeconds: 1}
`

// TestShutdownAndStrictUmask shuts a worker down, and starts it again with umask 077. The pod is
// ready only if it can resolve a Service.
func TestShutdownAndStrictUmask(t *testing.T) {
	c := ownCluster(t, 1)
	p, w := c.sheepctl(t), c.workers[0]
	if out, code := p.try(t, nonRootPod, "apply", "-f", "-"); code != 0 {
		t.Fatal(out)
	}
	p.run(t, "wait", "--for=condition=Ready", "pod/plain", "--timeout=300s")
	if err := w.Daemon.Signal(syscall.SIGPWR); err != nil {
		t.Fatal(err)
	}
	if code, err := w.Daemon.ExitCode(5 * time.Minute); code != 0 || err != nil {
		t.Fatalf("exit code %d, %v", code, err)
	}
	if left := containerProcesses(t, c, w, "no pod"); len(left) > 0 {
		t.Errorf("processes are left: %v", left)
	}
	if out := p.run(t, "describe", "node", w.Name); !strings.Contains(out, "the node is shutting down") {
		t.Error(out)
	}

	w.Daemon.Path, w.Daemon.Args = "/bin/sh", append([]string{"-c", `umask 077; exec "$0" "$@"`, w.Daemon.Path}, w.Daemon.Args...)
	if err := w.Daemon.Start(); err != nil {
		t.Fatal(err)
	}
	c.await(t, 30*time.Second, "the pod runs again", func(ctx context.Context) error {
		pod, err := c.client.CoreV1().Pods("default").Get(ctx, "plain", metav1.GetOptions{})
		if err != nil {
			return err
		}
		if s := pod.Status.ContainerStatuses[0]; !s.Ready || s.RestartCount != 1 {
			return fmt.Errorf("%+v", s)
		}
		return c.nodesReady(ctx, 1)
	})
	if out := p.run(t, "logs", "--previous", "plain"); !strings.Contains(out, "stopping") {
		t.Errorf("the container got no SIGTERM: %s", out)
	}
}
