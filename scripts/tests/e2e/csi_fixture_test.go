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
	"sync"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/scripts/daemons"
	"github.com/shepherd-project/shepherd/scripts/internal/cloud"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// csiCluster is a cluster with scripts/internal/loopcsi. Workers w1 and w2 are in zone a. Worker w3 is in
// zone b and runs the driver's controller, so no test takes it away.
type csiCluster struct {
	*testCluster
	user, system *clientProgram // in the namespaces default and kube-system
	edits        []string       // pairs of old and new text for the driver's manifests
}

func newCSICluster(t testing.TB, config string, edits ...string) *csiCluster {
	t.Helper()
	needLab(t)
	testenv.Programs(t, "mkfs.ext4", "resize2fs")
	program := filepath.Join(binDir, "loopcsi")
	build := exec.Command("go", "build", "-trimpath", "-tags=grpcnotrace", "-ldflags=-s -w", "-o", program, "../../internal/loopcsi")
	build.Env = append(os.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	c := &csiCluster{testCluster: newCluster(t, 3, config), edits: edits}
	c.user, c.system = c.sheepctl(t), c.sheepctl(t)
	c.system.namespace = "kube-system"
	var err error
	c.cloud, err = cloud.Start(filepath.Join(c.dir, "cloud"))
	noError(t, err)
	c.importProgram(t, program, "e2e/loopcsi:1")
	c.user.run(t, "label", "node", "w1", "w2", "rack=a")
	c.user.run(t, "label", "node", "w3", "rack=b")
	c.system.apply(t, csiSecret("stage", "sesame")+csiSecret("publish", "sesame")+csiSecret("expand", "sesame"))
	c.install(t, "node.yaml", "loop", "a")
	c.install(t, "node.yaml", "loop", "b")
	c.install(t, "controller.yaml", "loop", "b")
	c.awaitDrivers(t)
	return c
}

func noError(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (c *csiCluster) install(t testing.TB, file, name, zone string) {
	t.Helper()
	text, err := os.ReadFile("../../internal/loopcsi/" + file)
	noError(t, err)
	values := []string{"${NAME}", name, "${ZONE}", zone, "${CLOUD}", filepath.Join(c.dir, "cloud")}
	c.system.apply(t, strings.NewReplacer(append(values, c.edits...)...).Replace(string(text)))
}

// eventually is await with a report of the cluster's state after a failure.
func (c *csiCluster) eventually(t testing.TB, what string, check func(context.Context) error) {
	t.Helper()
	if err := c.until(20*time.Second, what, check); err != nil {
		state, _ := c.user.try(t, "", "get", "-A", "-o", "wide", "pods,pvc,pv,volumeattachments,csinodes")
		events, _ := c.user.try(t, "", "events", "-A", "--types=Warning")
		log, _ := c.system.try(t, "", "logs", "-l", "app", "--prefix", "--tail=5")
		t.Fatalf("%v\n%s\n%s\n%s", err, state, events, log)
	}
}

// awaitDrivers waits until each node lists the driver, and no other.
func (c *csiCluster) awaitDrivers(t testing.TB) {
	t.Helper()
	for _, w := range c.workers {
		c.eventually(t, "the driver on "+w.Name, func(ctx context.Context) error {
			node, err := c.client.StorageV1().CSINodes().Get(ctx, w.Name, metav1.GetOptions{})
			if err == nil && (len(node.Spec.Drivers) != 1 || node.Spec.Drivers[0].Name != "loop.csi.test") {
				err = fmt.Errorf("the CSINode lists %v", node.Spec.Drivers)
			}
			return err
		})
	}
}

// checked runs a test, deletes its workloads, and requires that nothing is left of their volumes
// and that the driver saw no violation.
func (c *csiCluster) checked(t testing.TB, test func()) {
	t.Helper()
	defer func() {
		journal, violations := c.cloud.Drain()
		if violations != nil {
			t.Error(violations)
		}
		if t.Failed() {
			t.Logf("the driver's last calls:\n%s", strings.Join(journal[max(0, len(journal)-40):], "\n"))
		}
	}()
	test()
	c.cloud.Intercept(nil)
	c.user.run(t, "delete", "statefulsets,pods,pvc", "--all", "--wait=false")
	c.eventually(t, "no leaks", c.leaks)
}

func (c *csiCluster) leaks(ctx context.Context) error {
	if left := append(c.cloud.Disks(), cloud.LoopDevices(c.dir)...); len(left) > 0 {
		return fmt.Errorf("disks or loop devices are left: %v", left)
	}
	for _, path := range []string{"/api/v1/namespaces/default/pods", "/api/v1/persistentvolumeclaims", "/api/v1/persistentvolumes", "/apis/storage.k8s.io/v1/volumeattachments"} {
		if list, err := c.client.CoreV1().RESTClient().Get().AbsPath(path).DoRaw(ctx); err != nil || strings.Contains(string(list), `"uid"`) {
			return fmt.Errorf("%s: %v: %s", path, err, list)
		}
	}
	var errs []error
	for _, w := range c.workers {
		errs = append(errs, c.volumesOn(ctx, w))
	}
	return errors.Join(errs...)
}

// volumesOn fails if a worker has a mount, a directory or a status entry of a CSI volume.
func (c *csiCluster) volumesOn(ctx context.Context, w *daemons.Host) error {
	node, err := c.client.CoreV1().Nodes().Get(ctx, w.Name, metav1.GetOptions{})
	if err != nil {
		return err
	}
	if s := node.Status; len(s.VolumesInUse)+len(s.VolumesAttached) > 0 {
		return fmt.Errorf("%s uses %v and has %v attached", w.Name, s.VolumesInUse, s.VolumesAttached)
	}
	pods, err := c.client.CoreV1().Pods("").List(ctx, metav1.ListOptions{FieldSelector: "spec.nodeName=" + w.Name})
	if err != nil {
		return err
	}
	dirs, _ := filepath.Glob(filepath.Join(w.Dir, "lib/kubelet/pods/*")) // the pattern is valid
	for _, dir := range dirs {
		if !slices.ContainsFunc(pods.Items, func(p corev1.Pod) bool { return string(p.UID) == filepath.Base(dir) }) {
			return fmt.Errorf("%s keeps %s", w.Name, dir)
		}
	}
	for _, pattern := range []string{"pods/*/*/kubernetes.io~csi", "plugins/kubernetes.io/csi/*.test/*", "plugins/kubernetes.io/csi/volumeDevices/*/*"} {
		if left, _ := filepath.Glob(filepath.Join(w.Dir, "lib/kubelet", pattern)); len(left) > 0 { // the patterns are valid
			return fmt.Errorf("%s keeps %v", w.Name, left)
		}
	}
	return volumeMountsOn(w)
}

func volumeMountsOn(w *daemons.Host) error {
	mounts, err := os.ReadFile(fmt.Sprintf("/proc/%d/mounts", w.PID()))
	for line := range strings.Lines(string(mounts)) {
		if strings.Contains(line, " /var/lib/kubelet/") && !strings.Contains(line, "/kubernetes.io~empty-dir/") || strings.HasPrefix(line, "/host/dev/loop") {
			err = errors.Join(err, fmt.Errorf("%s has the mount %s", w.Name, strings.TrimSpace(line)))
		}
	}
	return err
}

func csiSecret(use, password string) string {
	return fmt.Sprintf("---\napiVersion: v1\nkind: Secret\nmetadata: {name: %s}\nstringData: {%[1]s: %s}\n", use, password)
}

// csiClaim takes further fields of the spec in more.
func csiClaim(name, more string) string {
	return fmt.Sprintf(`---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: %s}
spec: {storageClassName: loop, accessModes: [ReadWriteOnce], resources: {requests: {storage: 16Mi}}, %s}
`, name, more)
}

// csiPod mounts a claim at /data.
func csiPod(name, node, claim string) string {
	return podWithVolume(name, node, "persistentVolumeClaim: {claimName: "+claim+"}", mountAtData)
}

const mountAtData = "volumeMounts: [{name: data, mountPath: /data}]"

func podWithVolume(name, node, source, use string) string {
	return fmt.Sprintf(`---
apiVersion: v1
kind: Pod
metadata: {name: %s}
spec:
  nodeSelector: {kubernetes.io/hostname: %s}
  tolerations: [{operator: Exists, effect: NoExecute}]
  terminationGracePeriodSeconds: 1
  securityContext: {runAsUser: 1000, fsGroup: 2000}
  containers: [{name: tools, image: %s, args: [sleep], %s}]
  volumes: [{name: data, %s}]
`, name, node, toolsRef, use, source)
}

func (c *csiCluster) awaitRunning(t testing.TB, pods ...string) {
	t.Helper()
	for _, name := range pods {
		c.eventually(t, name+" runs", func(ctx context.Context) error {
			pod, err := c.client.CoreV1().Pods("default").Get(ctx, name, metav1.GetOptions{})
			if err == nil && pod.Status.Phase != corev1.PodRunning {
				err = fmt.Errorf("it is %s", pod.Status.Phase)
			}
			return err
		})
	}
}

// removePod deletes a pod and waits for its end.
func (c *csiCluster) removePod(t testing.TB, name string) {
	t.Helper()
	noError(t, c.client.CoreV1().Pods("default").Delete(t.Context(), name, metav1.DeleteOptions{}))
	c.eventually(t, name+" is gone", func(ctx context.Context) error {
		if _, err := c.client.CoreV1().Pods("default").Get(ctx, name, metav1.GetOptions{}); !apierrors.IsNotFound(err) {
			return errors.Join(errors.New("it exists"), err)
		}
		return nil
	})
}

func (c *csiCluster) awaitWarning(t testing.TB, pod, text string) {
	t.Helper()
	c.eventually(t, fmt.Sprintf("a warning for %s with %q", pod, text), func(ctx context.Context) error {
		object, err := c.client.CoreV1().Pods("default").Get(ctx, pod, metav1.GetOptions{})
		if err != nil {
			return err
		}
		events, err := c.client.CoreV1().Events("default").List(ctx, metav1.ListOptions{FieldSelector: "type=Warning,involvedObject.uid=" + string(object.UID)})
		if err != nil {
			return err
		}
		for _, e := range events.Items {
			if strings.Contains(e.Message, text) {
				t.Logf("%s: %s", e.Reason, e.Message)
				return nil
			}
		}
		return errors.New("there is none")
	})
}

// tool runs testdata/tools in a pod. It retries, because an agent or a server may just have restarted.
func (c *csiCluster) tool(t testing.TB, pod string, args ...string) (out string) {
	t.Helper()
	c.awaitRunning(t, pod)
	c.eventually(t, fmt.Sprint(args, " in ", pod), func(context.Context) error {
		var code int
		if out, code = c.user.try(t, "", append([]string{"exec", pod, "--", "/tools"}, args...)...); code != 0 {
			return errors.New(out)
		}
		return nil
	})
	return out
}

func (c *csiCluster) wantInPod(t testing.TB, pod, want string, args ...string) {
	t.Helper()
	if got := c.tool(t, pod, args...); !strings.Contains(got, want) {
		t.Errorf("%v in %s: %q, want %q", args, pod, got, want)
	}
}

func (c *csiCluster) workerOf(t testing.TB, pod string) *daemons.Host {
	t.Helper()
	node := c.pod(t, "default", pod).Spec.NodeName
	return c.workers[slices.IndexFunc(c.workers, func(w *daemons.Host) bool { return w.Name == node })]
}

// hold stops the driver before or after the next call of a method. resume lets it go on.
func (c *csiCluster) hold(t testing.TB, method cloud.Method, after bool) (await func(), resume func(cloud.Fault)) {
	reached, faults := make(chan struct{}, 1), make(chan cloud.Fault, 1)
	var once sync.Once
	c.cloud.Intercept(func(call cloud.Call) (fault cloud.Fault) {
		if call.Method == method && call.Done == after {
			once.Do(func() {
				reached <- struct{}{}
				fault = <-faults
			})
		}
		return fault
	})
	t.Cleanup(func() { close(faults) })
	return func() {
		t.Helper()
		c.eventually(t, string(method), func(context.Context) error {
			if len(reached) == 0 {
				return errors.New("it was not called")
			}
			return nil
		})
	}, func(f cloud.Fault) { faults <- f }
}

// powerOff cuts the disks before it ends the processes, or the kernel would unmount them cleanly.
func (c *csiCluster) powerOff(w *daemons.Host) error {
	return errors.Join(w.Unplug(), w.Daemon.Kill(), c.cloud.PowerOff(w.Name), w.PowerOff())
}

// powerOn boots a worker with what a disk keeps: no mounts, cgroups or run directory.
func powerOn(w *daemons.Host) error { return powerOnWith(w, "true") }

// powerOnWith runs a script in the worker's directory before the agent starts, in place of an fstab.
func powerOnWith(w *daemons.Host, script string) error {
	m, err := w.PowerOn()
	if err != nil {
		return err
	}
	w.Machine, w.Daemon.Machine = m, m
	for _, dir := range cgroupDirs(w.Cgroup[1:] + "*") {
		err = errors.Join(err, removeCgroupTree(dir))
	}
	mounts := exec.Command("sh", "-ec", `cd "$0"; `+script, w.Dir)
	return errors.Join(err, os.RemoveAll(filepath.Join(w.Dir, "run")), w.Run(mounts), bootWorker(w))
}
