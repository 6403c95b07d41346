package volume

import (
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/moby/sys/mountinfo"
	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"
)

func tmpfsOptions(t *testing.T, path string) []string {
	t.Helper()
	found, err := mountinfo.GetMounts(mountinfo.SingleEntryFilter(path))
	if err != nil || len(found) != 1 {
		t.Fatalf("mounts at %s: %v, %v", path, found, err)
	}
	return strings.Split(found[0].VFSOptions, ",")
}

func memoryVolume(size string) corev1.Volume {
	v := emptyDirVolume("ram")
	v.EmptyDir.Medium, v.EmptyDir.SizeLimit = corev1.StorageMediumMemory, new(resource.MustParse(size))
	return v
}

func TestMemoryIsNotSwapped(t *testing.T) {
	m, probe := newManager(t, &objects{}), t.TempDir()
	supported := unix.Mount("tmpfs", probe, "tmpfs", 0, "noswap") == nil
	if supported {
		allSucceed(t, unix.Unmount(probe, 0))
	}
	for size, option := range map[string]string{"1Mi": "size=1024k", "2Mi": "size=2048k"} { // a mount and a remount
		pod := podWith(memoryVolume(size))
		setUp(t, m, pod)
		own, ram := tmpfsOptions(t, m.memoryDir("uid-1")), tmpfsOptions(t, m.path(pod, &pod.Spec.Volumes[0]))
		if slices.Contains(own, "noswap") != supported || slices.Contains(ram, "noswap") != supported || !slices.Contains(ram, option) {
			t.Errorf("options %q and %q, want %s; the kernel has noswap: %t", own, ram, option, supported)
		}
	}
}

// The kernel refuses noswap for a tmpfs that an earlier agent has mounted, as older kernels do for all.
func TestTmpfsWithoutNoswapIsResized(t *testing.T) {
	m, pod := newManager(t, &objects{}), podWith(memoryVolume("2Mi"))
	path := m.path(pod, &pod.Spec.Volumes[0])
	allSucceed(t, os.MkdirAll(path, 0o755), unix.Mount("tmpfs", path, "tmpfs", memoryFlags, "size=1m"))
	setUp(t, m, pod)
	if options := tmpfsOptions(t, path); !slices.Contains(options, "size=2048k") {
		t.Errorf("options %q", options)
	}
}
