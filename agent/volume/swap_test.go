package volume

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// pageOut does to a file what a shortage of memory would, and returns its content.
func pageOut(t *testing.T, path string) []byte {
	t.Helper()
	f, err := os.Open(path)
	allSucceed(t, err)
	defer f.Close()
	info, err := f.Stat()
	allSucceed(t, err)
	pages, err := unix.Mmap(int(f.Fd()), 0, int(info.Size()), unix.PROT_READ, unix.MAP_SHARED)
	allSucceed(t, err)
	content := bytes.Clone(pages)
	allSucceed(t, unix.Madvise(pages, unix.MADV_PAGEOUT), unix.Munmap(pages))
	return content
}

// TestSecretsReachNoSwapArea reads the disk behind the swap area. A file on a plain tmpfs shows that swapping works.
//
//gate:optional scripts/tests/vm runs it on a kernel without noswap
func TestSecretsReachNoSwapArea(t *testing.T) {
	disk := os.Getenv("SWAP_TEST_DISK")
	if disk == "" {
		t.Skip("a test must not change this machine's swap; scripts/tests/vm runs it in one of its own")
	}
	m := newManager(t, &objects{secrets: map[string]map[string][]byte{"db": {"password": []byte("hunter2")}}})
	projection := corev1.VolumeProjection{Secret: &corev1.SecretProjection{LocalObjectReference: corev1.LocalObjectReference{Name: "db"}}}
	projected := &corev1.ProjectedVolumeSource{Sources: []corev1.VolumeProjection{projection}}
	setUp(t, m, podWith(
		corev1.Volume{Name: "db", VolumeSource: corev1.VolumeSource{Secret: &corev1.SecretVolumeSource{SecretName: "db"}}},
		corev1.Volume{Name: "all", VolumeSource: corev1.VolumeSource{Projected: projected}}))
	plain := t.TempDir()
	allSucceed(t, unix.Mount("tmpfs", plain, "tmpfs", 0, ""))
	t.Cleanup(func() { allSucceed(t, unix.Unmount(plain, 0)) })
	allSucceed(t, os.WriteFile(filepath.Join(plain, "file"), []byte("no secret at all"), 0o600))

	onDisk := func(text []byte) bool {
		area, err := os.ReadFile(disk)
		allSucceed(t, err)
		return bytes.Contains(area, text)
	}
	var secret []byte
	testenv.Until(t, "the plain file in the swap area", func() bool {
		pageOut(t, filepath.Join(m.memoryDir("uid-1"), "all/password"))
		secret = pageOut(t, filepath.Join(m.memoryDir("uid-1"), "db/password"))
		return onDisk(pageOut(t, filepath.Join(plain, "file")))
	})
	if string(secret) != "hunter2" || onDisk(secret) {
		t.Errorf("the Secret is %q, and in the swap area: %t", secret, onDisk(secret))
	}
}
