package e2e

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	statsapi "k8s.io/kubelet/pkg/apis/stats/v1alpha1"

	"github.com/shepherd-project/shepherd/scripts/internal/cloud"
)

// testShutdown: drivers and critical pods run until the other pods' volumes are unstaged. Those can
// then move while the node is off.
func (c *csiCluster) testShutdown(t *testing.T) {
	w := c.workers[0]
	c.user.apply(t, csiClaim("data", "")+
		podWithVolume("app", w.Name, "persistentVolumeClaim: {claimName: data}", "volumeMounts: [{name: data, mountPath: /data, subPath: sub}]"))
	c.tool(t, "app", "write", "/data/file", "kept")
	c.user.apply(t, csiClaim("moving", "")+csiPod("evicted", w.Name, "moving"))
	c.tool(t, "evicted", "write", "/data/file", "moved")
	c.system.apply(t, podWithVolume("backend", w.Name, "emptyDir: {}", mountAtData)+"  priorityClassName: system-node-critical\n")
	c.system.run(t, "wait", "pod/backend", "--for=condition=Ready", "--timeout=2m")
	awaitUnstage, resume := c.hold(t, cloud.Unstage, false)
	c.user.run(t, "delete", "events", "--field-selector=reason=FailedUnmount")
	noError(t, w.Daemon.Signal(syscall.SIGPWR))
	awaitUnstage()
	c.eventually(t, "the warning about a slow unstage", func(context.Context) error {
		if events := c.user.run(t, "events", "--types=Warning"); !strings.Contains(events, "still waiting for NodeUnstageVolume") {
			return errors.New("there is none")
		}
		return nil
	})
	if !c.pod(t, "kube-system", "backend").Status.ContainerStatuses[0].Ready {
		t.Error("a critical pod has stopped before the volumes were unstaged")
	}
	resume(cloud.None)
	if code, err := w.Daemon.ExitCode(2 * time.Minute); code != 0 || err != nil {
		t.Fatalf("exit code %d, %v", code, err)
	}
	noError(t, volumeMountsOn(w))
	if used := c.user.run(t, "get", "node", w.Name, "-o=jsonpath={.status.volumesInUse}"); strings.TrimSpace(used) != "" {
		t.Errorf("still in use: %s", used)
	}
	c.system.run(t, "delete", "pod/backend", "--wait=false")
	c.user.run(t, "delete", "pod/evicted", "--wait=false")
	c.user.apply(t, csiPod("replacement", "w2", "moving"))
	c.wantInPod(t, "replacement", "moved", "show", "/data/file")
	noError(t, w.Daemon.Start())
	c.wantInPod(t, "app", "kept", "show", "/data/file")
}

// testCompleted: neither a completed pod's sandbox, nor a monitoring pod's copy of the host's
// mounts, keeps a volume's file system open after unstage.
func (c *csiCluster) testCompleted(t *testing.T) {
	c.user.apply(t, csiClaim("data", "")+csiPod("first", "w1", "data"))
	c.awaitRunning(t, "first")
	c.user.apply(t, podWithVolume("monitor", "w1", "hostPath: {path: /}", "volumeMounts: [{name: data, mountPath: /host, readOnly: true}]"))
	c.wantInPod(t, "monitor", "globalmount", "show", "/proc/mounts")
	c.user.apply(t, strings.Replace(csiPod("job", "w1", "data"), "[sleep]", "[write, /data/file, kept]", 1)+"  restartPolicy: Never\n")
	c.user.run(t, "wait", "pod/job", "--for=jsonpath={.status.phase}=Succeeded", "--timeout=2m")
	c.removePod(t, "first")
	c.user.apply(t, csiPod("reader", "w2", "data"))
	c.wantInPod(t, "reader", "kept", "show", "/data/file")
}

// testLocalBlock: a disk of the node needs no driver, and its size is in the node's summary.
func (c *csiCluster) testLocalBlock(t *testing.T) {
	file := filepath.Join(t.TempDir(), "disk")
	noError(t, os.WriteFile(file, make([]byte, 16<<20), 0o600))
	out, err := exec.Command("losetup", "--find", "--show", file).Output()
	noError(t, err)
	device := strings.TrimSpace(string(out))
	defer func() { noError(t, exec.Command("losetup", "--detach", device).Run()) }()
	c.user.apply(t, `
apiVersion: v1
kind: PersistentVolume
metadata: {name: disk}
spec:
  storageClassName: loop
  accessModes: [ReadWriteOnce]
  capacity: {storage: 16Mi}
  volumeMode: Block
  local: {path: `+device+`}
  nodeAffinity: {required: {nodeSelectorTerms: [{matchExpressions: [{key: kubernetes.io/hostname, operator: In, values: [w2]}]}]}}
`+csiClaim("raw", "volumeMode: Block, volumeName: disk")+podWithVolume("app", "w2", "persistentVolumeClaim: {claimName: raw}",
		"volumeDevices: [{name: data, devicePath: /dev/data}], securityContext: {runAsUser: 0}"))
	c.tool(t, "app", "write", "/dev/data", "kept")
	c.wantInPod(t, "app", `16 MiB, device with "kept"`, "volume", "/dev/data")
	c.eventually(t, "the summary", func(context.Context) error {
		var summary statsapi.Summary
		text := c.user.run(t, "get", "--raw", "/api/v1/nodes/w2/proxy/stats/summary")
		noError(t, json.Unmarshal([]byte(text), &summary))
		for _, pod := range summary.Pods {
			if v := pod.VolumeStats; len(v) == 1 && v[0].PVCRef.Name == "raw" && *v[0].CapacityBytes == 16<<20 && *pod.Memory.WorkingSetBytes > 0 {
				return nil
			}
		}
		return fmt.Errorf("got %s", text)
	})
	c.removePod(t, "app")
	c.user.run(t, "delete", "pvc/raw", "pv/disk")
}
