package volume

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
)

func configMapVolume(name string, items ...corev1.KeyToPath) corev1.Volume {
	source := &corev1.ConfigMapVolumeSource{LocalObjectReference: corev1.LocalObjectReference{Name: name}, Items: items, Optional: new(true)}
	return corev1.Volume{Name: name, VolumeSource: corev1.VolumeSource{ConfigMap: source}}
}

func emptyDirVolume(name string) corev1.Volume {
	return corev1.Volume{Name: name, VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}}
}

func setUp(t *testing.T, m *Manager, pod *corev1.Pod) {
	t.Helper()
	if err := m.Setup(t.Context(), pod, Info{}); err != nil {
		t.Fatal(err)
	}
}

func mountsOf(t *testing.T, m *Manager, pod *corev1.Pod, vms ...corev1.VolumeMount) []Mount {
	t.Helper()
	all, err := m.Mounts(pod, &corev1.Container{Name: "c", VolumeMounts: vms}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return all
}

func lstat(t *testing.T, path ...string) os.FileInfo {
	t.Helper()
	info, err := os.Lstat(filepath.Join(path...))
	if err != nil {
		t.Fatal(err)
	}
	return info
}

// A mount ends when its mount point is removed, so updates must keep the same inode.
func TestNestedMountPointsOutlastUpdates(t *testing.T) {
	for name, c := range map[string]struct{ target, subPath string }{
		"a new name":                   {target: "inner"},
		"several new names":            {target: "x/y/z"},
		"in a directory of the volume": {target: "conf/deep/inner"},
		"on a directory of the volume": {target: "conf"},
		"a file":                       {target: "conf/file", subPath: "key"},
		"a file on a key":              {target: "a", subPath: "key"},
	} {
		t.Run(name, func(t *testing.T) {
			o := &objects{configMaps: map[string]map[string]string{"outer": {"a": "1", "b": "1"}, "inner": {"key": "1"}}}
			m := newManager(t, o)
			items := []corev1.KeyToPath{{Key: "a", Path: "a"}, {Key: "b", Path: "conf/deep/b"}, {Key: "c", Path: "conf/c"}}
			pod := podWith(configMapVolume("outer", items...), configMapVolume("inner"))
			setUp(t, m, pod)
			vms := []corev1.VolumeMount{
				{Name: "inner", MountPath: "/etc/app/" + c.target, SubPath: c.subPath},
				{Name: "outer", MountPath: "/etc/app/"},
				{Name: "outer", MountPath: "/b", SubPath: "conf/deep"},
			}
			outer := mountsOf(t, m, pod, vms...)[1].Source
			point := lstat(t, outer, c.target)
			if point.IsDir() != (c.subPath == "") || point.Mode().Type() == os.ModeSymlink {
				t.Fatalf("the mount point has the mode %v", point.Mode())
			}
			if got := read(t, outer, "a") + read(t, outer, "conf/deep/b"); got != "11" {
				t.Errorf("the volume's own files hold %q", got)
			}

			o.configMaps["outer"] = map[string]string{"a": "2", "b": "2", "c": "2"}
			setUp(t, m, pod)
			restarted := mountsOf(t, m, pod, vms...)
			if got := read(t, outer, "a") + read(t, outer, "conf/deep/b") + read(t, outer, "conf/c"); got != "222" {
				t.Errorf("after an update they hold %q", got)
			}
			if info := lstat(t, restarted[2].Source, "b"); !info.Mode().IsRegular() {
				t.Errorf("a sub-path shows a file of the mode %v", info.Mode())
			}

			delete(o.configMaps, "outer")
			setUp(t, m, pod)
			for _, gone := range []string{"a", "conf/deep/b", "conf/c"} {
				if info, err := os.Lstat(filepath.Join(outer, gone)); err == nil && info.Size() > 0 {
					t.Errorf("%s outlasts its object", gone)
				}
			}
			if !os.SameFile(point, lstat(t, outer, c.target)) {
				t.Error("the mount point was replaced")
			}
		})
	}
}

func TestOnlyTheInnermostVolumeGetsAMountPoint(t *testing.T) {
	m := newManager(t, &objects{})
	pod := podWith(configMapVolume("outer"), emptyDirVolume("middle"), configMapVolume("inner"))
	setUp(t, m, pod)
	all := mountsOf(t, m, pod,
		corev1.VolumeMount{Name: "outer", MountPath: "/app"}, corev1.VolumeMount{Name: "middle", MountPath: "/app/a"},
		corev1.VolumeMount{Name: "inner", MountPath: "/app/a/b"}, corev1.VolumeMount{Name: "inner", MountPath: "/application"})
	names, err := filepath.Glob(all[0].Source + "/[^.]*")
	if err != nil || len(names) != 1 || !isEmptyDir(filepath.Join(all[0].Source, "a")) {
		t.Errorf("the outer volume holds %q, %v; want only the empty directory a", names, err)
	}
}

func TestMountPointOfTwoKinds(t *testing.T) {
	m := newManager(t, &objects{configMaps: map[string]map[string]string{"inner": {"key": "1"}}})
	pod := podWith(configMapVolume("outer"), configMapVolume("inner"))
	setUp(t, m, pod)
	vms := []corev1.VolumeMount{{Name: "outer", MountPath: "/app"}, {Name: "inner", MountPath: "/app/x"}}
	outer := mountsOf(t, m, pod, vms...)[0].Source
	vms[1].SubPath = "key"
	_, err := m.Mounts(pod, &corev1.Container{Name: "other", VolumeMounts: vms}, nil)
	if err == nil || !strings.Contains(err.Error(), "both as a file and as a directory") || !lstat(t, outer, "x").IsDir() {
		t.Errorf("got %v, want a refusal that keeps the directory", err)
	}
}

func TestNewDirectoriesStayInTheVolume(t *testing.T) {
	m, outside := newManager(t, &objects{}), t.TempDir()
	pod := podWith(configMapVolume("config"), emptyDirVolume("scratch"))
	setUp(t, m, pod)
	for i := range pod.Spec.Volumes {
		allSucceed(t, os.Symlink(outside, filepath.Join(m.path(pod, &pod.Spec.Volumes[i]), "link")))
	}
	all := mountsOf(t, m, pod, corev1.VolumeMount{Name: "config", MountPath: "/app"}, corev1.VolumeMount{Name: "scratch", MountPath: "/app/link/x"})
	if !lstat(t, all[0].Source, "link").IsDir() {
		t.Error("the link was not replaced by a directory")
	}
	if _, err := mountOf(t, m, pod, corev1.VolumeMount{Name: "scratch", MountPath: "/x", SubPath: "link/x/y", ReadOnly: true}); !errors.Is(err, unix.EXDEV) {
		t.Errorf("a sub-path behind a link: %v, want EXDEV", err)
	}
	if !isEmptyDir(outside) {
		t.Error("something was made outside the volume")
	}
}

func TestMissingSubPathOfAReadOnlyMount(t *testing.T) {
	o, dir := &objects{}, t.TempDir()
	m := newManager(t, o)
	o.bound("claim", "pv", corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: dir}})
	pod := podWith(emptyDirVolume("scratch"), claimVolume("claim"))
	pod.Spec.Volumes[1].PersistentVolumeClaim.ReadOnly = true
	setUp(t, m, pod)
	got := mountsOf(t, m, pod, corev1.VolumeMount{Name: "scratch", MountPath: "/x", SubPath: "a/b", ReadOnly: true})[0]
	if !got.ReadOnly || !isEmptyDir(got.Source) {
		t.Errorf("got %+v, want an empty read-only directory", got)
	}
	for _, made := range []string{"a", "a/b"} {
		if mode := lstat(t, m.path(pod, &pod.Spec.Volumes[0]), made).Mode(); mode != os.ModeDir|0o777 {
			t.Errorf("%s has the mode %v, not that of the volume", made, mode)
		}
	}
	if _, err := mountOf(t, m, pod, corev1.VolumeMount{Name: "v", MountPath: "/x", SubPath: "a"}); !errors.Is(err, errNoSubPath) || !isEmptyDir(dir) {
		t.Errorf("in a read-only claim: %v, want errNoSubPath and no change", err)
	}
}

func TestMissingSubPathHidesNoLaterKey(t *testing.T) {
	o := &objects{configMaps: map[string]map[string]string{}}
	m, pod := newManager(t, o), podWith(configMapVolume("late"))
	setUp(t, m, pod)
	vms := []corev1.VolumeMount{{Name: "late", MountPath: "/one", SubPath: "key"}, {Name: "late", MountPath: "/all"}}
	before := mountsOf(t, m, pod, vms...)
	if !before[0].ReadOnly || !isEmptyDir(before[0].Source) {
		t.Errorf("got %+v, want an empty read-only directory", before[0])
	}
	o.configMaps["late"] = map[string]string{"key": "here"}
	setUp(t, m, pod)
	if got := read(t, before[1].Source, "key"); got != "here" {
		t.Errorf("the whole volume has %q", got)
	}
	if got := read(t, mountsOf(t, m, pod, vms...)[0].Source); got != "here" {
		t.Errorf("after a restart the sub-path has %q", got)
	}
}
