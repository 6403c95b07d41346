package agent

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/shepherd-project/shepherd/agent/tree"
)

// stubborn makes the pod's container go on until it is killed, and its grace period long.
func stubborn(n *node, pod *corev1.Pod) *corev1.Pod {
	hour := int64(3600)
	pod.Spec.TerminationGracePeriodSeconds = &hour
	n.machine.mu.Lock()
	defer n.machine.mu.Unlock()
	n.machine.last[pod.Spec.Containers[0].Name] = 2 * time.Hour
	return pod
}

// A pod that takes more of the disk than it may ends; it is the one who pays.
func TestDiskLimits(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("volumes are mounted: needs root")
	}
	mega := func(n int64) map[string]tree.Usage { return map[string]tree.Usage{"a": {Bytes: n << 20, Files: n}} }
	limit := resource.MustParse("1Mi")
	volume := corev1.Volume{Name: "scratch", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}}
	limited := *volume.DeepCopy()
	limited.EmptyDir.SizeLimit = &limit
	roomy := diskSpace{total: tree.Usage{Bytes: 100 << 20, Files: 1000}, free: tree.Usage{Bytes: 50 << 20, Files: 500}}
	full, crowded := roomy, roomy
	full.free.Bytes, crowded.free.Files = 1<<20, 10
	for _, c := range []struct {
		name   string
		volume corev1.Volume
		limit  bool // of the container
		space  diskSpace
		disk   map[string]tree.Usage // that the container takes
		deep   int
		want   string // "" lets it live
	}{
		{"no limit", volume, false, roomy, mega(40), 0, ""},
		{"volume", limited, false, roomy, nil, 0, "volume scratch uses 2Mi, its sizeLimit is 1Mi"},
		{"container", volume, true, roomy, mega(3), 0, "container a uses 3Mi of disk, its ephemeral-storage limit is 1Mi"},
		{"both", volume, true, roomy, nil, 0, "the pod uses 2Mi of disk, the total ephemeral-storage limit of its containers is 1Mi"},
		{"hidden", limited, false, roomy, nil, 300, "cannot measure"},
		{"full disk", volume, false, full, mega(40), 0, "nearly full"},
		{"many files", volume, false, crowded, mega(40), 0, "nearly full"},
		{"not its fault", volume, false, full, mega(-2), 0, ""}, // takes next to nothing
	} {
		t.Run(c.name, func(t *testing.T) {
			onNode(t, func(n *node) {
				setSpace := func(s diskSpace, containers map[string]tree.Usage) {
					n.machine.mu.Lock()
					defer n.machine.mu.Unlock()
					n.space, n.machine.disk = s, containers
				}
				setSpace(roomy, nil)
				pod := stubborn(n, onePod("a"))
				pod.Spec.Volumes = []corev1.Volume{c.volume}
				if c.limit {
					pod.Spec.Containers[0].Resources.Limits = corev1.ResourceList{corev1.ResourceEphemeralStorage: limit}
				}
				n.run(pod)
				if got := n.after(5 * time.Second); got.Status.Phase != corev1.PodRunning {
					t.Fatalf("status %+v", got.Status)
				}
				dir := filepath.Join(n.cfg.RunDir, "data", "u1", "scratch")
				if err := os.WriteFile(filepath.Join(dir, "file"), make([]byte, 2<<20), 0o600); err != nil {
					t.Fatal(err)
				}
				if err := os.MkdirAll(filepath.Join(dir, strings.Repeat("d/", c.deep)), 0o700); err != nil {
					t.Fatal(err)
				}
				setSpace(c.space, c.disk)
				got := n.after(time.Minute)
				_, left := os.Stat(dir)
				if c.want == "" {
					if got.Status.Phase != corev1.PodRunning || left != nil {
						t.Errorf("status %+v, %v", got.Status, left)
					}
				} else if got.Status.Phase != corev1.PodFailed || got.Status.Reason != "Evicted" || !strings.Contains(got.Status.Message, c.want) || !os.IsNotExist(left) {
					t.Errorf("phase %s, reason %s, message %q, volume %v", got.Status.Phase, got.Status.Reason, got.Status.Message, left)
				}
				pressed := n.podManager.machine.pressure.condition(corev1.NodeDiskPressure).Status == corev1.ConditionTrue
				if pressed != (c.space != roomy) {
					t.Errorf("the node says that its disk is full: %t", pressed)
				}
				setSpace(roomy, nil)
				n.cluster.delete(0)
				n.after(5 * time.Minute)
				if got := n.podManager.machine.pressure.condition(corev1.NodeDiskPressure); got.Status != corev1.ConditionFalse {
					t.Errorf("later the node says %+v", got)
				}
			})
		})
	}
}

func TestRequestProtectsAPodOnlyAboveTheFloor(t *testing.T) {
	const gi = 1 << 30
	for name, c := range map[string]struct {
		free, used int64
		evicted    bool
	}{
		"above the floor": {2 * gi, 80 * gi, false},
		"below the floor": {gi / 2, 80 * gi, true},
		"foreign files":   {gi / 2, gi / 10, false},
	} {
		t.Run(name, func(t *testing.T) {
			onNode(t, func(n *node) {
				pod := onePod("a")
				pod.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceEphemeralStorage: resource.MustParse("90Gi")}
				n.run(pod)
				n.after(time.Second)
				n.machine.mu.Lock()
				n.space.total = tree.Usage{Bytes: 100 * gi, Files: 1000}
				n.machine.mu.Unlock()
				n.setDisk(tree.Usage{Bytes: c.free, Files: 500}, map[string]tree.Usage{"a": {Bytes: c.used}})
				if got := n.after(diskInterval + 5*time.Second).Status; (got.Reason == evicted) != c.evicted {
					t.Errorf("pod %s %s", got.Phase, got.Reason)
				}
			})
		})
	}
}
