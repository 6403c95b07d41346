package volume

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"
)

func TestReadFileStaysInTheVolume(t *testing.T) {
	m := newManager(t, &objects{})
	outside := t.TempDir()
	pod := podWith(
		corev1.Volume{Name: "v", VolumeSource: corev1.VolumeSource{EmptyDir: &corev1.EmptyDirVolumeSource{}}},
		corev1.Volume{Name: "h", VolumeSource: corev1.VolumeSource{
			HostPath: &corev1.HostPathVolumeSource{Path: outside},
		}},
	)
	in := func(name string) string { return filepath.Join(m.path(pod, &pod.Spec.Volumes[0]), name) }
	if err := errors.Join(
		m.Setup(t.Context(), pod, Info{}),
		os.WriteFile(in("file"), []byte("long text"), 0o600),
		os.WriteFile(in("../neighbor"), nil, 0o600),
		os.WriteFile(filepath.Join(outside, "file"), nil, 0o600),
		os.Symlink("file", in("link")),
		os.Symlink("loop", in("loop")),
		os.Symlink("../neighbor", in("up")),
		os.Symlink(outside, in("absolute")),
		unix.Mkfifo(in("fifo"), 0o600),
		os.Mkdir(in("mount"), 0o700),
		unix.Mount(outside, in("mount"), "", unix.MS_BIND, ""),
	); err != nil {
		t.Fatal(err)
	}
	for path, want := range map[string]error{
		"file":          nil,
		"/file":         nil,
		"link":          nil,
		"absent":        fs.ErrNotExist,
		"loop":          unix.ELOOP,
		"up":            errOutsideVolume,
		"absolute/file": errOutsideVolume,
		"mount/file":    errOutsideVolume,
		"fifo":          errNotRegular,
		".":             errNotRegular,
	} {
		got, err := m.ReadFile(pod, "v", path, 4)
		if !errors.Is(err, want) || (err == nil && string(got) != "long") {
			t.Errorf("%s: got %q and %v, want %v", path, got, err, want)
		}
	}
	if _, err := m.ReadFile(pod, "h", "file", 4); !errors.Is(err, ErrInvalid) {
		t.Errorf("a hostPath volume: got %v, want %v", err, ErrInvalid)
	}
	if err := unix.Unmount(in("mount"), 0); err != nil {
		t.Error(err)
	}
}
