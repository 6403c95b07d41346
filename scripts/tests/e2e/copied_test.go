package e2e

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
)

// TestCopiedWorker starts a copy of a worker beside it: the copy does nothing and says why, the
// worker's Node tells of it, and the pods notice nothing.
func TestCopiedWorker(t *testing.T) {
	c := sharedCluster(t)
	p := deploy(t, c, "copied", 4)
	before := mustRunningPods(t, c, p.namespace)
	w := c.workers[0]
	clone, err := c.addHost("copy", 30, w.Daemon.Args[slices.Index(w.Daemon.Args, "--mode"):]...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := clone.PowerOff(); err != nil {
			t.Error(err)
		}
	})
	if out, err := exec.Command("cp", "-a", filepath.Join(w.Data(), "agent"), clone.Data()).CombinedOutput(); err != nil {
		t.Fatalf("%v: %s", err, out)
	}
	boot := filepath.Join(clone.Dir, "boot_id") // all machines of the lab have one kernel
	if err := os.WriteFile(boot, []byte("11111111-2222-4333-8444-555555555555\n"), 0o644); err != nil {
		t.Fatal(err)
	}
	clone.Daemon.Change = func(cmd *exec.Cmd) {
		cmd.SysProcAttr.Unshareflags = syscall.CLONE_NEWNS
		cmd.Args = append([]string{"sh", "-c", `mount --make-rprivate / && mount --bind "$0" /proc/sys/kernel/random/boot_id && exec "$@"`, boot, cmd.Path}, cmd.Args[1:]...)
		cmd.Path = "/bin/sh"
	}
	if err := clone.Daemon.Start("--kubelet-dir", filepath.Join(clone.Dir, "kubelet")); err != nil {
		t.Fatal(err)
	}
	c.await(t, 20*time.Second, "what the copy says", func(context.Context) error {
		if text := clone.Daemon.Output(); !strings.Contains(text, "so it runs no pods") {
			return errors.New(text)
		}
		return nil
	})
	node, err := c.client.CoreV1().Nodes().Get(t.Context(), w.Name, metav1.GetOptions{})
	if err != nil {
		t.Fatal(err)
	}
	if !slices.ContainsFunc(node.Status.Conditions, func(n corev1.NodeCondition) bool { return n.Type == "Copied" && strings.Contains(n.Message, clone.IP) }) {
		t.Errorf("the Node does not tell of the copy: %+v", node.Status.Conditions)
	}
	after := mustRunningPods(t, c, p.namespace)
	for name, s := range before {
		if after[name] != s {
			t.Errorf("%s was %v and is %v", name, s, after[name])
		}
	}
}
