package volume

import (
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/api/resource"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// A file system with project quotas stops a volume at its size, also after that has grown.
//
//gate:optional scripts/tests/vm runs it on a kernel with project quotas
func TestSizeIsEnforced(t *testing.T) {
	o := &objects{}
	m := newManager(t, o)
	image := os.Getenv("QUOTA_TEST_DISK") // scripts/tests/vm brings one
	commands := [][]string{{"mount", "-o", "loop,prjquota", image, m.cfg.LocalDir}}
	if image == "" {
		image = filepath.Join(t.TempDir(), "disk")
		commands = [][]string{
			{"truncate", "-s", "16M", image},
			{testenv.Program(t, "mkfs.ext4"), "-q", "-O", "quota,project", "-E", "quotatype=prjquota", image},
			{"mount", "-o", "loop,prjquota", image, m.cfg.LocalDir},
		}
	}
	if err := os.Mkdir(m.cfg.LocalDir, 0o711); err != nil {
		t.Fatal(err)
	}
	for _, command := range commands {
		if out, err := exec.Command(command[0], command[1:]...).CombinedOutput(); err != nil {
			t.Skipf("this machine has no file systems with project quotas: %v: %v\n%s", command, err, out)
		}
	}
	t.Cleanup(func() {
		if err := unmountBelow(m.cfg.LocalDir); err != nil {
			t.Error(err)
		}
	})
	for _, name := range []string{"pvc-1", "pvc-2", "restored", "earlier"} {
		v := o.bound("data", name, corev1.PersistentVolumeSource{Local: &corev1.LocalVolumeSource{Path: name}})
		large := 2 << 20
		if name == "restored" { // what a backup has brought counts too
			large = 400 << 10
			allSucceed(t, m.local.Fill(t.Context(), v, func(dir string) (string, error) {
				dir += "/data"
				return dir, errors.Join(os.Mkdir(dir, 0o700), os.Chmod(dir, 0o777), os.WriteFile(dir+"/old", make([]byte, large), 0o600))
			}))
		}
		if name == "earlier" { // it has got its data before the file system had quotas
			large = 400 << 10
			dir := filepath.Join(m.cfg.LocalDir, name)
			allSucceed(t, os.MkdirAll(dir+"/sub", 0o777), os.WriteFile(dir+"/sub/old", make([]byte, large), 0o600), os.Symlink("sub", dir+"/link"))
			allSucceed(t, syscall.Mkfifo(dir+"/fifo", 0o600), syscall.Mknod(dir+"/socket", syscall.S_IFSOCK|0o600, 0))
		}
		info := Info{Notice: func(_, message string) { t.Error(message) }}
		path := filepath.Join(m.memoryDir("uid-1"), name)
		allSucceed(t, m.mountLocal(t.Context(), &request{pod: podWith(), persistent: v, path: path, info: info}))
		if name == "earlier" {
			allSucceed(t, os.Rename(path+"/sub/old", path+"/old"), os.Rename(path+"/link", path+"/sub/link"))
			allSucceed(t, os.Rename(path+"/fifo", path+"/sub/fifo"), os.Rename(path+"/socket", path+"/sub/socket"))
			path += "/sub"
		}
		if out, err := writeAsUser(t, filepath.Join(path, "small"), 512<<10); err != nil {
			t.Fatalf("%s: write within the quota: %v: %s", name, err, out)
		}
		if out, err := writeAsUser(t, filepath.Join(path, "large"), large); err == nil || !strings.Contains(out, "quota exceeded") {
			t.Errorf("%s: write beyond the quota: %v: %q, want a quota error", name, err, out)
		}
		grown := v.DeepCopy()
		grown.Spec.Capacity = corev1.ResourceList{corev1.ResourceStorage: resource.MustParse("3Mi")}
		allSucceed(t, m.local.Grow(grown), m.local.Grow(v)) // an outdated cache takes nothing back
		if out, err := writeAsUser(t, filepath.Join(path, "large"), large); err != nil {
			t.Errorf("%s: write within the raised quota: %v: %s", name, err, out)
		}
		if out, err := writeAsUser(t, filepath.Join(path, "large"), 3<<20); err == nil {
			t.Errorf("%s: write beyond the raised quota: %q, want a quota error", name, out)
		}
		allSucceed(t, os.Remove(filepath.Join(path, "large")))
	}
}

// writeAsUser writes a file without root, who may exceed quotas. It returns the writer's messages.
func writeAsUser(t *testing.T, path string, size int) (string, error) {
	t.Helper()
	file, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	defer file.Close()
	var stderr strings.Builder
	write := exec.Command("dd", "if=/dev/zero", "bs=4096", fmt.Sprint("count=", size/4096))
	write.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 1000, Gid: 1000}}
	write.Env, write.Stdout, write.Stderr = []string{"LC_ALL=C"}, file, &stderr
	err = write.Run()
	return stderr.String(), err
}
