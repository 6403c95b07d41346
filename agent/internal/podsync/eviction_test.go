package podsync

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-containerregistry/pkg/name"
	"github.com/google/go-containerregistry/pkg/v1/random"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/agent/image"
	"github.com/shepherd-project/shepherd/agent/internal/diskowner"
	"github.com/shepherd-project/shepherd/agent/internal/eviction"
	"github.com/shepherd-project/shepherd/agent/internal/selftest"
	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/agent/upstream/agenttest"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// ignoreStopSignal makes the pod's container go on until it is killed, and its grace period long.
func ignoreStopSignal(n *node, pod *corev1.Pod) *corev1.Pod {
	hour := int64(3600)
	pod.Spec.TerminationGracePeriodSeconds = &hour
	n.runtime.mu.Lock()
	defer n.runtime.mu.Unlock()
	n.runtime.stopDelay[pod.Spec.Containers[0].Name] = 2 * time.Hour
	return pod
}

// A pod that exceeds its disk limits, or fills the disk, is evicted.
func TestDiskLimits(t *testing.T) {
	testenv.Root(t)
	mega := func(n int64) map[string]tree.Usage { return map[string]tree.Usage{"a": {Bytes: n << 20, Files: n}} }
	limit := resource.MustParse("1Mi")
	volume := corev1.Volume{Name: "scratch", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}}
	limited := *volume.DeepCopy()
	limited.EmptyDir.SizeLimit = &limit
	plenty := diskspace.Space{Total: tree.Usage{Bytes: 100 << 20, Files: 1000}, Free: tree.Usage{Bytes: 50 << 20, Files: 500}}
	full, crowded := plenty, plenty
	full.Free.Bytes, crowded.Free.Files = 1<<20, 10
	for _, c := range []struct {
		name   string
		volume corev1.Volume
		limit  bool // of the container
		space  diskspace.Space
		disk   map[string]tree.Usage // that the container takes
		deep   int
		want   string // "" lets it live
		signal string
	}{
		{"no limit", volume, false, plenty, mega(40), 0, "", ""},
		{"volume", limited, false, plenty, nil, 0, "volume scratch uses 2Mi, its sizeLimit is 1Mi", "emptydirfs.limit"},
		{"container", volume, true, plenty, mega(3), 0, "container a uses 3Mi of disk, its ephemeral-storage limit is 1Mi", "ephemeralcontainerfs.limit"},
		{"both", volume, true, plenty, nil, 0, "the pod uses 2Mi of disk, the total ephemeral-storage limit of its containers is 1Mi", "ephemeralpodfs.limit"},
		{"hidden", limited, false, plenty, nil, 300, "cannot measure", "ephemeralpodfs.limit"},
		{"full disk", volume, false, full, mega(40), 0, "nearly full", "nodefs.available"},
		{"many files", volume, false, crowded, mega(40), 0, "nearly full", "nodefs.inodesFree"},
		{"not its fault", volume, false, full, mega(-2), 0, "", ""}, // takes next to nothing
	} {
		t.Run(c.name, func(t *testing.T) {
			onNode(t, func(n *node) {
				setSpace := func(s diskspace.Space, containers map[string]tree.Usage) {
					n.runtime.mu.Lock()
					defer n.runtime.mu.Unlock()
					n.space, n.runtime.disk = s, containers
				}
				setSpace(plenty, nil)
				pod := ignoreStopSignal(n, agenttest.Pod("a"))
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
				n.wantEvictions(c.signal)
				pressed := n.pressure.Condition(corev1.NodeDiskPressure).Status == corev1.ConditionTrue
				if pressed != (c.space != plenty) {
					t.Errorf("the node says that its disk is full: %t", pressed)
				}
				setSpace(plenty, nil)
				n.cluster.Delete(0)
				n.after(5 * time.Minute)
				if got := n.pressure.Condition(corev1.NodeDiskPressure); got.Status != corev1.ConditionFalse {
					t.Errorf("later the node says %+v", got)
				}
			})
		})
	}
}

func TestEvictionShortensTheGracePeriodOfADeletion(t *testing.T) {
	onNode(t, func(n *node) {
		n.run(ignoreStopSignal(n, agenttest.Pod("a")))
		n.after(time.Second)
		n.cluster.Delete(3600)
		n.Evict(n.after(time.Minute), "it fills the memory")
		n.after(time.Minute)
		if left := n.runtime.Pods(t.Context()); len(left) != 0 {
			t.Errorf("the pod still runs: %+v", left)
		}
	})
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
				pod := agenttest.Pod("a")
				pod.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceEphemeralStorage: resource.MustParse("90Gi")}
				n.run(pod)
				n.after(time.Second)
				n.runtime.mu.Lock()
				n.space.Total = tree.Usage{Bytes: 100 * gi, Files: 1000}
				n.runtime.mu.Unlock()
				n.setDisk(tree.Usage{Bytes: c.free, Files: 500}, map[string]tree.Usage{"a": {Bytes: c.used}})
				if got := n.after(eviction.DiskInterval + 5*time.Second).Status; (got.Reason == eviction.Reason) != c.evicted {
					t.Errorf("pod %s %s", got.Phase, got.Reason)
				}
			})
		})
	}
}

// cannotStart is the cause in the condition, "" without one.
func (n *node) cannotStart() string {
	for _, p := range n.problems.List() {
		if p.Type == selftest.Condition {
			return p.Cause
		}
	}
	return ""
}

func (n *node) setDisk(free tree.Usage, used map[string]tree.Usage) {
	n.runtime.mu.Lock()
	defer n.runtime.mu.Unlock()
	n.space.Free, n.runtime.disk = free, used
}

func TestFullDiskTakesNoPods(t *testing.T) {
	const gi = 1 << 30
	small, large := tree.Usage{Bytes: 10 * gi, Files: 1000}, tree.Usage{Bytes: 1000 * gi, Files: 1000}
	for _, c := range []struct {
		name              string
		total, free, used tree.Usage
		want              string
		evicted           bool
	}{
		{"bytes", small, tree.Usage{Files: 500}, tree.Usage{}, "out of space", false},
		{"inodes", small, tree.Usage{Bytes: gi}, tree.Usage{Files: 15}, "out of inodes", false},
		{"a large disk has enough left", large, tree.Usage{Bytes: 40 * gi, Files: 500}, tree.Usage{}, "", false},
		{"a pod is to blame", small, tree.Usage{Files: 500}, tree.Usage{Bytes: 9 * gi}, "", true},
	} {
		t.Run(c.name, func(t *testing.T) {
			onNode(t, func(n *node) {
				n.run(agenttest.Pod("a"))
				n.after(time.Second)
				n.runtime.mu.Lock()
				n.space.Total = c.total
				n.runtime.mu.Unlock()
				n.setDisk(c.free, map[string]tree.Usage{"a": c.used})
				pod := n.after(eviction.DiskInterval + 5*time.Second)
				pressure := n.pressure.Condition(corev1.NodeDiskPressure)
				if got := n.cannotStart(); (got == "") != (c.want == "") || !strings.Contains(got, c.want) || pressure.Status != corev1.ConditionTrue || (pod.Status.Reason == eviction.Reason) != c.evicted {
					t.Errorf("cause %q, pressure %+v, pod %s %s", got, pressure, pod.Status.Phase, pod.Status.Reason)
				}
				n.setDisk(c.total, nil)
				n.after(eviction.DiskInterval)
				pressure = n.pressure.Condition(corev1.NodeDiskPressure)
				if got := n.cannotStart(); got != "" || (pressure.Status == corev1.ConditionTrue) != c.evicted {
					t.Errorf("with free space: cause %q, pressure %+v", got, pressure)
				}
			})
		})
	}
}

func TestPIDExhaustionEvictsItsCause(t *testing.T) {
	for _, c := range []struct {
		name      string
		all, mine int64 // of 1000
		want      bool
	}{{"enough left", 900, 900, false}, {"exhausted", 1000, 990, true}, {"the cause is already ending", 1000, 10, false}} {
		t.Run(c.name, func(t *testing.T) {
			onNode(t, func(n *node) {
				n.run(agenttest.Pod("a"))
				n.after(time.Second)
				n.runtime.mu.Lock()
				n.runtime.pids = map[string]int64{"": c.all, "u1": c.mine}
				n.runtime.mu.Unlock()
				status := n.after(10 * time.Second).Status
				if strings.Contains(status.Message, "out of PIDs") != c.want {
					t.Errorf("phase %s, message %q", status.Phase, status.Message)
				}
				if c.want {
					n.wantEvictions("pid.available")
				}
			})
		})
	}
}

// The pod that fills the memory with unreclaimable pages is evicted, not those that need a little.
func TestMemoryIsSharedOut(t *testing.T) {
	testenv.Root(t)
	const gi = 1 << 30
	files := corev1.Volume{Name: "files", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{Medium: corev1.StorageMediumMemory}}}
	for _, c := range []struct {
		name      string
		all, mine int64 // of 16 GiB
		files     int   // bytes in a volume in memory, which count as nobody's; of 16 MiB in all
		request   string
		killed    bool // another container was OOM-killed
		want      bool // it is evicted
	}{
		{"plenty free", 8 * gi, 8 * gi, 0, "0", true, false},
		{"well used", 15 * gi, 12 * gi, 0, "0", false, false},
		{"others die of it", 15 * gi, 12 * gi, 0, "0", true, true},
		{"full", 16*gi - 1, 12 * gi, 0, "0", false, true},
		{"as promised", 16*gi - 1, 12 * gi, 0, "12Gi", true, false},
		{"left in files", 16 * gi, 0, 2 << 20, "0", false, true},
		{"not its fault", 16*gi - 1, gi / 2, 0, "0", true, false},
	} {
		t.Run(c.name, func(t *testing.T) {
			onNode(t, func(n *node) {
				pod := ignoreStopSignal(n, agenttest.Pod("a"))
				pod.Spec.Volumes = []corev1.Volume{files}
				pod.Spec.Containers[0].Resources.Requests = corev1.ResourceList{corev1.ResourceMemory: resource.MustParse(c.request)}
				n.run(pod)
				n.after(5 * time.Second)
				limit := int64(16 * gi)
				if c.files > 0 {
					limit = 16 << 20
					if err := os.WriteFile(filepath.Join(n.cfg.RunDir, "run", "u1", "files", "file"), make([]byte, c.files), 0o600); err != nil {
						t.Fatal(err)
					}
				}
				n.runtime.mu.Lock()
				n.runtime.memory = [3]int64{min(c.all, limit), c.mine, limit}
				if c.killed {
					n.runtime.pods["other"] = &runtime.PodStatus{UID: "other", Containers: []runtime.ContainerStatus{{OOMKilled: true, FinishedAt: time.Now()}}}
				}
				n.runtime.mu.Unlock()
				got := n.after(time.Minute).Status
				if evicted := got.Phase == corev1.PodFailed && got.Reason == "Evicted" && strings.Contains(got.Message, "memory is nearly full"); evicted != c.want {
					t.Errorf("phase %s, reason %s, message %q", got.Phase, got.Reason, got.Message)
				}
				if c.want {
					n.wantEvictions("allocatableMemory.available")
				}
				n.cluster.Delete(0)
				n.after(time.Minute)
			})
		})
	}
}

// The disk has 100 units. The pod's image and an unused one, both imported, take 4 each.
func TestImagesGoBeforePods(t *testing.T) {
	testenv.Root(t)
	const unit, minAge = 16 << 10, 2 * time.Minute
	for title, c := range map[string]struct {
		used, written          int64
		idle, removed, evicted bool
	}{
		"below the threshold":       {used: 84, written: 14, idle: true},
		"above the threshold":       {used: 87, idle: true},
		"just imported":             {used: 87},
		"instead of an eviction":    {used: 96, written: 14, removed: true},
		"not enough":                {used: 100, written: 14, evicted: true},
		"disk filled by other data": {used: 99, idle: true},
	} {
		t.Run(title, func(t *testing.T) {
			onNode(t, func(n *node) {
				store, err := image.Open(t.TempDir())
				if err != nil {
					n.t.Fatal(err)
				}
				for _, ref := range []name.Reference{name.MustParseReference("web:1"), name.MustParseReference("unused:1")} {
					var archive bytes.Buffer
					img, err := random.Image(4*unit, 1)
					if err != nil {
						n.t.Fatal(err)
					}
					written := tarball.Write(ref, img, &archive)
					_, err = store.Import(n.t.Context(), &archive)
					if err := errors.Join(written, err, store.MarkUsed(ref.String())); err != nil { // by the bubble's clock
						n.t.Fatal(err)
					}
				}
				n.runtime.mu.Lock()
				n.runtime.disk = map[string]tree.Usage{"a": {Bytes: c.written * unit}}
				n.runtime.mu.Unlock()
				n.run(agenttest.Pod("a"))
				n.after(time.Second)
				if c.idle {
					n.after(minAge)
				}
				cfg := n.owner
				cfg.Images.MinAge, cfg.Report = minAge, func(_, _ diskspace.Resource) {}
				cfg.Stores = []diskowner.Store{diskowner.Images(diskowner.ImagesConfig{
					NodeName: "n1", Images: store, BoundPods: n.cfg.Source.Snapshot, LayersInUse: func() ([]string, error) { return nil, nil },
					Event: n.cfg.Events.Object, Logger: cfg.Logger,
				})}
				cfg.Measure = func(string) (diskspace.Space, error) {
					free := (100 - c.used) * unit
					if _, gone := store.Lookup("unused:1"); gone != nil {
						free += 4 * unit
					}
					return diskspace.Space{Total: tree.Usage{Bytes: 100 * unit}, Free: tree.Usage{Bytes: free}}, nil
				}
				checks, cancel := context.WithTimeout(n.t.Context(), 2*diskowner.Interval)
				defer cancel()
				diskowner.New(cfg).Run(checks)
				evicted := n.after(5*time.Second).Status.Phase != corev1.PodRunning
				_, own := store.Lookup("web:1")
				_, gone := store.Lookup("unused:1")
				reported := slices.ContainsFunc(n.cluster.Events(), func(e *corev1.Event) bool {
					return e.Reason == "ImportedImageRemoved" && strings.Contains(e.Message, "unused:1")
				})
				if own != nil || (gone != nil) != c.removed || reported != c.removed || evicted != c.evicted {
					n.t.Errorf("the pod's image: %v; the other: %v; event %t; evicted %t", own, gone, reported, evicted)
				}
			})
		})
	}
}
