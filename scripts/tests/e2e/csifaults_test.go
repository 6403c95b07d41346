package e2e

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/scripts/internal/cloud"
)

// killer kills a process while the driver is held in a call, resumes the call, and restarts the process.
type killer func(t *testing.T, method cloud.Method, resume func(cloud.Fault))

func (c *csiCluster) testKills(t *testing.T) {
	for _, victim := range []struct {
		name string
		kill killer
	}{{"agent", c.killAgent}, {"driver", c.killDriver}, {"leader", c.killLeader}} {
		passed := t.Run(victim.name, func(t *testing.T) {
			c.checked(t, func() { c.killAtEveryStep(t, victim.kill, true) })
			if *allCSIFaults {
				c.checked(t, func() { c.killAtEveryStep(t, victim.kill, false) })
			}
		})
		if !passed {
			t.FailNow()
		}
	}
}

// killAtEveryStep takes a volume through its whole life, with a kill before or after each call takes effect.
func (c *csiCluster) killAtEveryStep(t *testing.T, kill killer, after bool) {
	during := func(trigger func(), methods ...cloud.Method) {
		await, resume := c.hold(t, methods[0], after)
		trigger()
		for i, method := range methods {
			await()
			held := resume
			if i+1 < len(methods) {
				await, resume = c.hold(t, methods[i+1], after)
			}
			kill(t, method, held)
		}
	}
	during(func() { c.user.apply(t, csiClaim("data", "")+csiPod("first", "w1", "data")) }, cloud.Create, cloud.Attach, cloud.Stage, cloud.Publish)
	c.tool(t, "first", "write", "/data/file", "kept")
	c.user.apply(t, csiPod("second", "w2", "data"))
	during(func() { c.user.run(t, "delete", "pod", "first", "--wait=false") }, cloud.Unpublish, cloud.Unstage, cloud.Detach)
	c.wantInPod(t, "second", "kept", "show", "/data/file")
	during(func() { c.user.run(t, "delete", "pod/second", "pvc/data", "--wait=false") }, cloud.Delete)
}

func (c *csiCluster) killAgent(t *testing.T, _ cloud.Method, resume func(cloud.Fault)) {
	noError(t, c.workers[0].Daemon.Kill())
	resume(cloud.None)
	c.restore(t)
}

func (c *csiCluster) killLeader(t *testing.T, _ cloud.Method, resume func(cloud.Fault)) {
	noError(t, c.leader(t).Daemon.Kill())
	resume(cloud.None)
	c.restore(t)
}

// killDriver crashes the process that makes the call. Its container restarts at once the first time.
// The second time its pod is replaced, which tests that too and avoids the restart backoff.
func (c *csiCluster) killDriver(t *testing.T, method cloud.Method, resume func(cloud.Fault)) {
	selector := metav1.ListOptions{LabelSelector: "app=controller"}
	if strings.HasPrefix(string(method), "Node") {
		selector = metav1.ListOptions{LabelSelector: "app=loop-a", FieldSelector: "spec.nodeName=w1"}
	}
	pods := c.client.CoreV1().Pods("kube-system")
	var pod corev1.Pod
	c.eventually(t, "the driver's status", func(ctx context.Context) error {
		list, err := pods.List(ctx, selector)
		if err != nil {
			return err
		}
		for _, pod = range list.Items {
			if s := pod.Status.ContainerStatuses; pod.DeletionTimestamp == nil && len(s) > 0 && s[0].State.Running != nil {
				return nil
			}
		}
		return errors.New("it is not running")
	})
	resume(cloud.Crash)
	if pod.Status.ContainerStatuses[0].RestartCount > 0 {
		noError(t, pods.Delete(t.Context(), pod.Name, metav1.DeleteOptions{}))
	}
}

// testAbandonedSetup: a call takes effect, but its agent dies before the response, and the pod is
// force deleted meanwhile. The next agent has only its own records to undo the call.
func (c *csiCluster) testAbandonedSetup(t *testing.T) {
	w := c.workers[0]
	for _, method := range []cloud.Method{cloud.Attach, cloud.Stage, cloud.Publish} {
		await, resume := c.hold(t, method, true)
		c.user.apply(t, csiClaim("data", "")+csiPod("app", "w1", "data"))
		await()
		noError(t, w.Daemon.Kill())
		c.user.run(t, "delete", "pod", "app", "--force")
		resume(cloud.None)
		c.restore(t)
		c.eventually(t, string(method)+" is undone", func(ctx context.Context) error { return errors.Join(c.noAttachments(ctx), c.volumesOn(ctx, w)) })
	}
}

// testHang: while a driver responds to no call on a node, other pods start and stop there.
func (c *csiCluster) testHang(t *testing.T) {
	c.user.apply(t, csiClaim("old", "")+csiPod("leaving", "w1", "old"))
	c.awaitRunning(t, "leaving")
	hanging, heal := context.WithCancel(t.Context())
	defer heal()
	c.cloud.Intercept(func(call cloud.Call) cloud.Fault {
		if call.Driver == "loop.csi.test" && call.Node == "w1" && call.Method != cloud.Attach {
			<-hanging.Done()
		}
		return cloud.None
	})
	c.user.run(t, "delete", "pod", "leaving", "--wait=false")
	c.user.apply(t, csiClaim("new", "")+csiPod("stuck", "w1", "new"))
	c.awaitWarning(t, "stuck", string(cloud.Stage))

	c.install(t, "node.yaml", "other", "a")
	c.user.apply(t, dataClaim+csiPod("local", "w1", "data")+inlinePod("other", "other.csi.test"))
	for _, pod := range []string{"local", "other"} {
		c.awaitRunning(t, pod)
		c.removePod(t, pod)
	}
	c.system.run(t, "delete", "daemonset/other-a", "csidriver/other.csi.test")
	c.awaitDrivers(t)
	c.user.run(t, "get", "--raw", "/api/v1/nodes/w1/proxy/metrics", "--request-timeout=60s")
	if phase := c.pod(t, "default", "stuck").Status.Phase; phase != corev1.PodPending {
		t.Errorf("the pod without its volume is %s", phase)
	}
	heal()
	c.tool(t, "stuck", "write", "/data/file", "healed")
}

// testBrokenUnpublish: a pod's removal deletes nothing in a volume that the driver has left mounted.
func (c *csiCluster) testBrokenUnpublish(t *testing.T) {
	c.user.apply(t, csiClaim("data", "")+csiPod("app", "w1", "data"))
	c.tool(t, "app", "write", "/data/file", "kept")
	for _, fault := range []cloud.Fault{cloud.Lie, cloud.Fail} {
		await, resume := c.hold(t, cloud.Unpublish, false)
		c.user.run(t, "delete", "pod", "app", "--wait=false")
		await()
		awaitRetry, resumeRetry := c.hold(t, cloud.Unpublish, false)
		resume(fault)
		awaitRetry()
		c.awaitWarning(t, "app", map[cloud.Fault]string{cloud.Lie: "mounted", cloud.Fail: "injected failure"}[fault])

		// The next agent finds the directory of a pod that no longer exists.
		noError(t, c.workers[0].Daemon.Kill())
		c.user.run(t, "delete", "pod", "app", "--force")
		await, resume = c.hold(t, cloud.Unpublish, false)
		resumeRetry(fault)
		c.restore(t)
		await()
		resume(fault)
		c.eventually(t, "the detach", c.noAttachments)
		c.user.apply(t, csiPod("app", "w1", "data"))
		c.wantInPod(t, "app", "kept", "show", "/data/file")
	}
}

// testCleanup: `shepherd cleanup` unmounts volumes without their driver, and deletes nothing in them.
func (c *csiCluster) testCleanup(t *testing.T) {
	w := c.workers[0]
	c.user.apply(t, csiClaim("data", "")+csiPod("first", "w1", "data"))
	c.tool(t, "first", "write", "/data/file", "kept")
	if volumeMountsOn(w) == nil {
		t.Fatal("the leak check does not see the mounts of a running pod")
	}
	noError(t, w.Daemon.Kill())
	cleanup := func(code int, text string) {
		t.Helper()
		cmd := exec.Command(filepath.Join(binDir, "shepherd"), append([]string{"cleanup"}, w.Daemon.Args[:8]...)...)
		if out := outputOn(t, w.Machine, cmd); cmd.ProcessState.ExitCode() != code || !strings.Contains(out, text) {
			t.Fatalf("cleanup: %v, want %d with %q:\n%s", cmd.ProcessState, code, text, out)
		}
	}
	files, err := filepath.Glob(fmt.Sprintf("/proc/%d/root/var/lib/kubelet/pods/*/volumes/kubernetes.io~csi/*/mount/file", w.PID()))
	if len(files) != 1 {
		t.Fatalf("the file is published at %v, %v", files, err)
	}
	busy, err := os.Open(files[0]) // keeps the volume mounted
	noError(t, err)
	defer busy.Close()
	cleanup(1, "kubernetes.io~csi")
	_, err = os.Stat(files[0])
	noError(t, errors.Join(err, busy.Close()))
	cleanup(0, "")
	noError(t, volumeMountsOn(w))
	c.restore(t)
	c.wantInPod(t, "first", "kept", "show", "/data/file")
}
