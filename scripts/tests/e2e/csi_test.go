package e2e

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
	"k8s.io/client-go/rest"

	"github.com/shepherd-project/shepherd/scripts/daemons"
)

var allCSIFaults = flag.Bool("csi.all", false, "in TestCSI, also kill before each call takes effect, and lose workers in more ways")

// TestCSI runs all tests of CSI volumes on one cluster, and stops at the first that fails.
//
//gate:release data
func TestCSI(t *testing.T) {
	c := newCSICluster(t, quickConfig)
	for _, test := range []struct {
		name string
		run  func(*testing.T)
	}{
		{"move", c.testMove},
		{"completed", c.testCompleted},
		{"secrets", c.testSecrets},
		{"scheduling", c.testScheduling},
		{"inline", c.testInline},
		{"userns", c.testUserNamespace},
		{"block", c.testBlock},
		{"expansion", c.testExpansionAndClone},
		{"statistics", c.testStatistics},
		{"kills", c.testKills},
		{"abandoned", c.testAbandonedSetup},
		{"check", c.proveAttachment},
		{"hang", c.testHang},
		{"unpublish", c.testBrokenUnpublish},
		{"local", c.testLocalBlock},
		{"shutdown", c.testShutdown},
		{"reboot", c.testReboot},
		{"fenced", c.testFenced},
		{"unfenced", c.testUnfenced},
		{"cleanup", c.testCleanup},
	} {
		if !t.Run(test.name, func(t *testing.T) { c.checked(t, func() { test.run(t) }) }) {
			return
		}
	}
}

// testMove: pods on one node share a volume, and it follows a pod to another when the last has gone.
func (c *csiCluster) testMove(t *testing.T) {
	c.user.apply(t, csiClaim("data", "")+csiPod("first", "w1", "data"))
	c.tool(t, "first", "write", "/data/file", "kept")
	c.wantInPod(t, "first", "group 2000, mode 2775", "volume", "/data")
	c.wantInPod(t, "first", "commit=77", "show", "/proc/mounts")
	c.user.apply(t, csiPod("second", "w2", "data")+
		podWithVolume("reader", "w1", "persistentVolumeClaim: {claimName: data, readOnly: true}", mountAtData)+
		podWithVolume("part", "w1", "persistentVolumeClaim: {claimName: data}", "volumeMounts: [{name: data, mountPath: /data, subPath: sub}]"))
	c.wantInPod(t, "reader", "read-only file system", "look", "put /data/file")
	c.tool(t, "part", "write", "/data/file", "below")
	c.awaitWarning(t, "second", "Multi-Attach")
	// This pod starts while the volume is mounted, and must not keep it mounted.
	c.user.apply(t, podWithVolume("bystander", "w1", "emptyDir: {}", mountAtData))
	c.awaitRunning(t, "bystander")
	c.removePod(t, "first")
	c.removePod(t, "part")
	c.wantInPod(t, "reader", "kept", "show", "/data/file")
	c.removePod(t, "reader")
	c.wantInPod(t, "second", "kept", "show", "/data/file")
	c.wantInPod(t, "second", "below", "show", "/data/sub/file")
}

func (c *csiCluster) testSecrets(t *testing.T) {
	c.system.apply(t, csiSecret("stage", "outdated"))
	c.user.apply(t, csiClaim("data", "")+csiPod("app", "w1", "data"))
	c.awaitWarning(t, "app", "wrong stage password")
	c.system.apply(t, csiSecret("stage", "sesame"))
	c.awaitRunning(t, "app")
	if err := c.readSecretAs(t, c.workers[0], "stage"); err != nil {
		t.Errorf("w1 reads the secret of its volume: %v", err)
	}
	if err := c.readSecretAs(t, c.workers[1], "stage"); !apierrors.IsForbidden(err) {
		t.Errorf("w2 reads the secret of a volume on w1: %v", err)
	}
	if strings.Contains(c.workers[0].Daemon.Output(), "sesame") {
		t.Error("the agent has logged a secret")
	}
}

func (c *csiCluster) readSecretAs(t *testing.T, w *daemons.Host, name string) error {
	t.Helper()
	dir := filepath.Join(w.Data(), "agent")
	client, err := kubernetes.NewForConfig(&rest.Config{Host: "https://localhost", Dial: c.dialAny,
		TLSClientConfig: rest.TLSClientConfig{CAFile: dir + "/ca.crt", CertFile: dir + "/agent.crt", KeyFile: dir + "/agent.key"}})
	noError(t, err)
	_, err = client.CoreV1().Secrets("kube-system").Get(t.Context(), name, metav1.GetOptions{})
	return err
}

// testScheduling: the scheduler respects the attach limit and the zone that the driver reports.
func (c *csiCluster) testScheduling(t *testing.T) {
	onW3 := func(name string) string { return csiClaim(name, "") + csiPod(name, "w3", name) }
	c.user.apply(t, onW3("one")+onW3("two")+onW3("three"))
	c.awaitRunning(t, "one", "two", "three")
	c.user.apply(t, onW3("four"))
	c.awaitWarning(t, "four", "max volume count")
	c.removePod(t, "one")
	c.awaitRunning(t, "four")
	c.user.apply(t, csiPod("elsewhere", "w1", "one"))
	c.awaitWarning(t, "elsewhere", "volume node affinity")
}

func inlinePod(name, driver string) string {
	return csiSecret("publish", "sesame") +
		podWithVolume(name, "w1", "csi: {driver: "+driver+", volumeAttributes: {color: green}, nodePublishSecretRef: {name: publish}}", mountAtData)
}

func (c *csiCluster) testInline(t *testing.T) {
	c.user.apply(t, inlinePod("app", "loop.csi.test"))
	c.wantInPod(t, "app", "green", "show", "/data/color")
	c.wantInPod(t, "app", string(c.pod(t, "default", "app").UID), "show", "/data/pod.uid")
}

// testUserNamespace: a file keeps its owner between pods with and without a user namespace.
func (c *csiCluster) testUserNamespace(t *testing.T) {
	mapped := podWithVolume("mapped", "w1", "persistentVolumeClaim: {claimName: data}", "volumeMounts: [{name: data, mountPath: /data, subPath: sub}]")
	c.user.apply(t, csiClaim("data", "")+strings.Replace(mapped, "\nspec:\n", "\nspec:\n  hostUsers: false\n", 1))
	c.wantInPod(t, "mapped", " 65536", "show", "/proc/self/uid_map")
	c.wantInPod(t, "mapped", "group 2000", "volume", "/data")
	c.tool(t, "mapped", "write", "/data/file", "kept")
	c.removePod(t, "mapped")
	c.user.apply(t, csiPod("plain", "w2", "data"))
	c.wantInPod(t, "plain", "kept", "show", "/data/sub/file")
	c.tool(t, "plain", "write", "/data/sub/file", "changed by its owner")
}

func blockPod(name, node string) string {
	return podWithVolume(name, node, "persistentVolumeClaim: {claimName: data}",
		"volumeDevices: [{name: data, devicePath: /dev/data}], securityContext: {runAsUser: 0}")
}

// testBlock: a raw device grows while it is in use, and moves.
func (c *csiCluster) testBlock(t *testing.T) {
	c.user.apply(t, csiClaim("data", "volumeMode: Block")+blockPod("first", "w1"))
	c.tool(t, "first", "write", "/dev/data", "kept")
	c.wantInPod(t, "first", `16 MiB, device with "kept"`, "volume", "/dev/data")
	links, _ := filepath.Glob(filepath.Join(c.workers[0].Dir, "lib/kubelet/pods/*/volumeDevices/kubernetes.io~csi/*")) // the pattern is valid
	if len(links) != 1 {
		t.Fatalf("the links for backup tools are %v", links)
	}
	target, err := os.Readlink(links[0])
	noError(t, err)
	if st, err := os.Stat(fmt.Sprintf("/proc/%d/root%s", c.workers[0].PID(), target)); err != nil || st.Mode().Type() != os.ModeDevice {
		t.Errorf("%s is no device: %v", target, err)
	}
	c.user.run(t, "patch", "pvc", "data", "-p", growTo32Mi)
	c.awaitExpanded(t)
	c.wantInPod(t, "first", `32 MiB, device with "kept"`, "volume", "/dev/data")
	c.removePod(t, "first")
	c.user.apply(t, blockPod("second", "w2"))
	c.wantInPod(t, "second", `32 MiB, device with "kept"`, "volume", "/dev/data")
}

const growTo32Mi = `{"spec":{"resources":{"requests":{"storage":"32Mi"}}}}`

func (c *csiCluster) awaitExpanded(t *testing.T) {
	t.Helper()
	c.eventually(t, "the expansion ends", func(ctx context.Context) error {
		claim, err := c.client.CoreV1().PersistentVolumeClaims("default").Get(ctx, "data", metav1.GetOptions{})
		if err != nil {
			return err
		}
		if s := claim.Status; s.Capacity.Storage().Value() != 32<<20 || len(s.Conditions)+len(s.AllocatedResourceStatuses) > 0 {
			return errors.New(s.String())
		}
		return nil
	})
}

func (c *csiCluster) testExpansionAndClone(t *testing.T) {
	c.user.apply(t, csiClaim("data", "")+csiPod("first", "w1", "data"))
	c.tool(t, "first", "write", "/data/file", "kept")
	c.removePod(t, "first")
	c.eventually(t, "the detach", c.noAttachments)
	c.user.apply(t, csiClaim("copy", "dataSource: {kind: PersistentVolumeClaim, name: data}")+csiPod("clone", "w2", "copy"))
	c.wantInPod(t, "clone", "kept", "show", "/data/file")
	c.tool(t, "clone", "write", "/data/file", "changed")

	c.user.run(t, "patch", "pvc", "data", "-p", growTo32Mi)
	c.user.run(t, "wait", "pvc/data", "--for=condition=FileSystemResizePending", "--timeout=100s")
	c.user.apply(t, csiPod("second", "w1", "data"))
	c.awaitExpanded(t)
	c.wantInPod(t, "second", "kept", "show", "/data/file")
	if size := c.fileSystemMiB(t, "second"); size <= 16 {
		t.Errorf("the file system has %d MiB", size)
	}
}

func (c *csiCluster) noAttachments(ctx context.Context) error {
	list, err := c.client.StorageV1().VolumeAttachments().List(ctx, metav1.ListOptions{})
	if err == nil && len(list.Items) > 0 {
		err = fmt.Errorf("%s has an attachment", list.Items[0].Spec.NodeName)
	}
	return err
}

func (c *csiCluster) fileSystemMiB(t *testing.T, pod string) (size int) {
	t.Helper()
	_, err := fmt.Sscan(c.tool(t, pod, "volume", "/data"), &size)
	noError(t, err)
	return size
}

func (c *csiCluster) testStatistics(t *testing.T) {
	c.user.apply(t, csiClaim("measured", "")+csiPod("app", "w1", "measured"))
	want := c.fileSystemMiB(t, "app")
	metric := regexp.MustCompile(`kubelet_volume_stats_capacity_bytes\{namespace="default",persistentvolumeclaim="measured"\} (\S+)`)
	c.eventually(t, "the volume's metrics", func(ctx context.Context) error {
		text, err := c.client.CoreV1().RESTClient().Get().AbsPath("/api/v1/nodes/w1/proxy/metrics").DoRaw(ctx)
		found := metric.FindSubmatch(text)
		if found == nil {
			return errors.Join(errors.New("there are none"), err)
		}
		if size, err := strconv.ParseFloat(string(found[1]), 64); err != nil || int(size)>>20 != want {
			return fmt.Errorf("%s, but the pod sees %d MiB", found[0], want)
		}
		return nil
	})
}
