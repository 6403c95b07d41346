package restic

import (
	"errors"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"

	"github.com/hanwen/go-fuse/v2/fuse"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

func init() { runtime.LockOSThread() } // as in the agent, no other goroutine gets the main thread

func TestResticWritesOnlyToItsDirectory(t *testing.T) {
	testenv.Root(t)
	own, other := t.TempDir(), t.TempDir()
	var out strings.Builder
	cmd := exec.Command("sh", "-c", `echo data >file; ln -s "$1" link; echo x >link/escaped; mknod null c 1 3; echo x >null`, "sh", other)
	cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.Env = own, &out, &out, []string{"PATH=" + os.Getenv("PATH")}
	err := runConfined(cmd, mounts{writeOnly: own}, func(int) error { return nil })
	if err == nil || !strings.Contains(out.String(), "Read-only file system") || !strings.Contains(out.String(), "Permission denied") {
		t.Errorf("error = %v with %q, want a refusal of the symlink and of the device", err, out.String())
	}
	if data, err := os.ReadFile(own + "/file"); string(data) != "data\n" {
		t.Errorf("its own file = %q, %v", data, err)
	}
	if err := os.WriteFile(other+"/later", nil, 0o600); err != nil {
		t.Errorf("the caller's view has changed: %v", err)
	}
}

func TestFUSEWithoutADeviceNode(t *testing.T) {
	testenv.Root(t)
	own := t.TempDir()
	if err := errors.Join(os.Mkdir(own+"/mount", 0o700), CheckFUSE(own)); err != nil {
		t.Skip("needs FUSE:", err)
	}
	cmd := exec.Command("sh", "-c", "echo data >mount/file")
	cmd.Dir, cmd.Stdout, cmd.Stderr = own, t.Output(), t.Output()
	m := mounts{writeOnly: own, memoryDir: "/dev", fuse: newSparseFS(own), fuseDir: own + "/mount"}
	if err := runConfined(cmd, m, func(int) error { return nil }); err != nil {
		t.Fatal(err)
	}
	if data, err := os.ReadFile(own + "/file"); string(data) != "data\n" {
		t.Errorf("the file = %q, %v", data, err)
	}
}

func TestFUSEIsReadOnlyUnlessResticRestores(t *testing.T) {
	testenv.Root(t)
	backing, dir := t.TempDir(), t.TempDir()
	if err := CheckFUSE(dir); err != nil {
		t.Skip("needs FUSE:", err)
	}
	var out strings.Builder
	cmd := exec.Command("sh", "-c", `echo data >"$1/file"`, "sh", dir)
	cmd.Stderr, cmd.Env = &out, []string{"PATH=" + os.Getenv("PATH")}
	err := mounts{fuse: newSparseFS(backing), fuseDir: dir}.enter(cmd.Run)
	if err == nil || !strings.Contains(out.String(), "Read-only file system") {
		t.Errorf("error = %v with %q, want a refusal of the write", err, out.String())
	}
}

type panickingFS struct{ fuse.RawFileSystem }

func (panickingFS) Lookup(<-chan struct{}, *fuse.InHeader, string, *fuse.EntryOut) fuse.Status {
	panic("broken lookup")
}

func TestPanicInFUSEFailsTheRun(t *testing.T) {
	testenv.Root(t)
	dir := t.TempDir()
	if err := CheckFUSE(dir); err != nil {
		t.Skip("needs FUSE:", err)
	}
	m := mounts{fuse: panickingFS{fuse.NewDefaultRawFileSystem()}, fuseDir: dir}
	err := m.enter(exec.Command("sh", "-c", `test -e "$1/file" || true`, "sh", dir).Run)
	if err == nil || !strings.Contains(err.Error(), "broken lookup") {
		t.Errorf("error = %v, want the panic", err)
	}
}
