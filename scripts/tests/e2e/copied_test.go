package e2e

import (
	"context"
	"errors"
	"fmt"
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

	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/internal/checktest"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// TestCopiedWorker starts a copy of a worker beside it: the copy does nothing and says why, the
// worker's Node tells of it, and the pods notice nothing.
func TestCopiedWorker(t *testing.T) {
	c := sharedCluster(t)
	p := deploy(t, c, "copied", 4)
	before := mustRunningPods(t, c, p.namespace)
	w := c.workers[0]
	clone := startClone(t, c, w, "agent")
	awaitVerdicts(t, c, clone, 1)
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
	stopDaemon(t, clone) // which takes the finding out of the shared cluster
}

// startClone boots a machine with a copy of a part of a worker's data directory.
func startClone(t *testing.T, c *testCluster, w *daemons.Host, part string) *daemons.Host {
	t.Helper()
	clone, err := c.addHost("copy", 30, w.Daemon.Args[slices.Index(w.Daemon.Args, "--mode"):]...)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := clone.PowerOff(); err != nil {
			t.Error(err)
		}
		if t.Failed() {
			t.Logf("the copy's log ends with\n%s", clone.Daemon.Tail(20))
		}
	})
	if out, err := exec.Command("cp", "-a", w.Data()+"/"+part, clone.Data()).CombinedOutput(); err != nil {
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
	clone.Daemon.Args = append(clone.Daemon.Args, "--kubelet-dir", filepath.Join(clone.Dir, "kubelet"))
	noError(t, clone.Daemon.Start())
	return clone
}

func awaitVerdicts(t *testing.T, c *testCluster, clone *daemons.Host, count int) {
	t.Helper()
	c.await(t, 20*time.Second, "what the copy says", func(context.Context) error {
		if text := clone.Daemon.Output(); strings.Count(text, "so it runs no pods") < count {
			return errors.New(text)
		}
		return nil
	})
}

func stopDaemon(t *testing.T, h *daemons.Host) {
	t.Helper()
	noError(t, h.Daemon.Signal(syscall.SIGTERM))
	_, err := h.Daemon.ExitCode(time.Minute)
	noError(t, err)
}

// TestCopyOfABusyWorker boots the copy while the worker cannot object, so the copy starts the worker's pod.
func TestCopyOfABusyWorker(t *testing.T) {
	c := newCluster(t, 1, configWithGrace(10*time.Minute))
	w, p := c.workers[0], c.sheepctl(t)
	p.apply(t, `{"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "db"}, "spec": {"containers": [{"name": "db", "image": "`+toolsRef+
		`", "args": ["sleep", "`+c.name+`-db"]}]}}`)
	p.run(t, "wait", "--for=condition=Ready", "pod/db", "--timeout=300s")
	awaitCopies := func(want int) {
		t.Helper()
		testenv.Until(t, fmt.Sprint(want, " processes of the pod"), func() bool { return len(processes(c.name+"-db")) == want })
	}
	noError(t, w.Daemon.Signal(syscall.SIGSTOP))
	clone := startClone(t, c, w, ".")
	awaitCopies(2)
	noError(t, w.Daemon.Signal(syscall.SIGCONT))
	awaitVerdicts(t, c, clone, 1)
	awaitCopies(1)
	verdict := filepath.Join(clone.Data(), "agent", "cloned")
	c.await(t, time.Minute, "the finding", func(context.Context) error {
		if out, _ := p.try(t, "", "doctor", "-o", "json"); !strings.Contains(out, clone.IP) || !strings.Contains(out, verdict) {
			return errors.New(out)
		}
		return nil
	})
	c.awaitOutput(t, p, "get node w1 -o wide", w.IP)

	noError(t, w.PowerOff())
	stopDaemon(t, clone)
	noError(t, clone.Daemon.Start())
	awaitVerdicts(t, c, clone, 2)
	awaitCopies(0)

	stopDaemon(t, clone)
	noError(t, os.Remove(verdict))
	noError(t, clone.Daemon.Start())
	awaitCopies(1)
	c.awaitOutput(t, p, "get node w1 -o wide", clone.IP)
	c.awaitOutput(t, p, "get pod db", "Running")
}

// TestCopiedServer starts a copy of a server beside it, and again while that server is down.
func TestCopiedServer(t *testing.T) {
	c := ownCluster(t, 0)
	original, p := c.servers[2], c.sheepctl(t)
	clone, err := c.addHost("copy", 30, original.Daemon.Args[slices.Index(original.Daemon.Args, "--mode"):]...)
	noError(t, err)
	c.workers = append(c.workers, clone) // for its log and its end
	stopDaemon(t, original)
	noError(t, exec.Command("cp", "-a", original.Data()+"/.", clone.Data()).Run())
	noError(t, original.Daemon.Start())
	noError(t, c.serversHealthy())
	isRefused := func(t *testing.T) {
		noError(t, clone.Daemon.Start())
		if code, err := clone.Daemon.ExitCode(time.Minute); err != nil || code == 0 {
			t.Fatalf("the copy has not failed: %d, %v", code, err)
		}
	}
	checktest.Prove(t, p.shell, checktest.Case{
		Check: "clone", Subject: "server/s3", Message: clone.IP, Status: "failed", Quiet: true, Break: isRefused,
		Remedy: "remove the file `cloned`",
		Fix: func(t *testing.T, _ checktest.Finding) {
			stopDaemon(t, original)
			isRefused(t)
			noError(t, os.Remove(filepath.Join(clone.Data(), "cloned")))
			noError(t, clone.Daemon.Start())
			c.awaitOutput(t, p, "cluster members", clone.IP)
		},
	})

	// Now the original is the one too many.
	noError(t, original.Daemon.Start())
	_, err = original.Daemon.ExitCode(2 * time.Minute)
	noError(t, err)
	_, err = os.Stat(filepath.Join(original.Data(), "cloned"))
	noError(t, err)
}
