package volume

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// startNFSServer exports a directory to this machine, by the kernel's own server. What the
// programs of such a server would tell the kernel is told here, for ever: who this machine is
// to the server, what may be seen of the directory, and that it is number 0, the root.
func startNFSServer(t *testing.T, dir string) (stop func()) {
	t.Helper()
	if known, err := os.ReadFile("/proc/filesystems"); err != nil || !strings.Contains(string(known), "\tnfsd\n") {
		t.Skip("this machine's kernel has no NFS server; scripts/tests/vm runs the test in one that has")
	}
	const control, forever = "/proc/fs/nfsd", "2147483647"
	if err := unix.Mount("nfsd", control, "nfsd", 0, ""); err != nil {
		t.Fatal(err)
	}
	for _, step := range [][2]string{
		{"/proc/net/rpc/auth.unix.ip/channel", "nfsd 127.0.0.1 " + forever + " here"},
		{"/proc/net/rpc/nfsd.export/channel", "here " + dir + " " + forever + " 9218 65534 65534 0"}, // insecure port, no subtree check, numbered
		{"/proc/net/rpc/nfsd.fh/channel", `here 1 \x00000000 ` + forever + " " + dir},
		{control + "/nfsv4leasetime", "10"}, // the shortest there is
		{control + "/nfsv4gracetime", "10"},
		{control + "/versions", "-3 +4 +4.1 +4.2"},
		{control + "/portlist", "tcp 2049"},
		{control + "/threads", "2"},
	} {
		if err := os.WriteFile(step[0], []byte(step[1]+"\n"), 0); err != nil {
			t.Fatal(err)
		}
	}
	stop = func() {
		if err := os.WriteFile(control+"/threads", []byte("0\n"), 0); err != nil {
			t.Error(err)
		}
	}
	t.Cleanup(stop)
	return stop
}

// TestNFS writes through the kernel's client to a server, and removes a pod whose server has
// died.
//
//gate:optional scripts/tests/vm runs it on a kernel with an NFS server
func TestNFS(t *testing.T) {
	testenv.Root(t)
	exported := t.TempDir()
	if err := errors.Join(unix.Mount("tmpfs", exported, "tmpfs", 0, ""), os.Chmod(exported, 0o777)); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = unix.Unmount(exported, unix.MNT_DETACH) })
	stop := startNFSServer(t, exported)
	o, kubelet := &objects{}, mountArea(t)
	m := restart(t, newManager(t, o), kubelet)
	o.bound("data", "pv", corev1.PersistentVolumeSource{NFS: &corev1.NFSVolumeSource{Server: "127.0.0.1", Path: "/"}})
	pod := podWith(
		corev1.Volume{Name: "direct", VolumeSource: corev1.VolumeSource{NFS: &corev1.NFSVolumeSource{Server: "127.0.0.1", Path: "/"}}},
		corev1.Volume{Name: "claimed", VolumeSource: corev1.VolumeSource{PersistentVolumeClaim: &corev1.PersistentVolumeClaimVolumeSource{ClaimName: "data"}}})
	if err := m.Setup(t.Context(), pod, Info{}); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"direct", "claimed"} {
		got, err := mountOf(t, m, pod, corev1.VolumeMount{Name: name, MountPath: "/x", SubPath: name})
		if err != nil {
			t.Fatal(err)
		}
		if err := os.WriteFile(filepath.Join(got.Source, "file"), []byte(name), 0o600); err != nil {
			t.Fatal(err)
		}
		if stored := read(t, exported, name, "file"); stored != name {
			t.Errorf("the server has %q", stored)
		}
	}
	wantPaths(t, kubelet+"/pods/uid-1/volumes/kubernetes.io~nfs", "*/claimed/file", "direct/claimed/file", "pv/claimed/file")
	stop()
	began := time.Now()
	if err := m.Remove(t.Context(), "uid-1"); err != nil {
		t.Errorf("a pod whose server is dead stays: %v", err)
	}
	if took := time.Since(began); took > 3*time.Minute { // the kernel waits for the server for six
		t.Errorf("the pod waited for its server for %v", took)
	}
	if left, err := os.ReadFile("/proc/self/mountinfo"); err != nil || strings.Contains(string(left), " nfs4 ") {
		t.Errorf("mounts are left: %v\n%s", err, left)
	}
}
