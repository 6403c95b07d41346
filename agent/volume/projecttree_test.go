package volume

import (
	"errors"
	"maps"
	"os"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/host/disktest"
)

// XFS has projects even in a kernel without quotas.
func TestExistingTreeJoinsItsProject(t *testing.T) {
	disk := disktest.Mount(t, "xfs", 300<<20)
	at := func(name string) string { return filepath.Join(disk, "volume", name) }
	disktest.Populate(t, at(""))
	allSucceed(t, os.WriteFile(disk+"/outside", nil, 0o600), os.Symlink(disk+"/outside", at("sub/out")), unix.Lsetxattr(at("dangling"), "trusted.note", []byte("a"), 0))
	allSucceed(t, unix.Mknod(at("socket"), unix.S_IFSOCK|0o640, 0))
	withoutDirs := func() map[string]string { // a renewed link changes its directory's time
		files := disktest.Describe(t, at(""))
		maps.DeleteFunc(files, func(_, description string) bool { return description[0] == 'd' })
		return files
	}
	before := withoutDirs()
	withTop := func(use func(*os.File) error) {
		dir, err := os.Open(at(""))
		allSucceed(t, err, use(dir), dir.Close())
	}

	withTop(func(dir *os.File) error { return joinProject(dir, firstProject, true) })
	if err := os.Rename(at("sub/large"), at("moved")); !errors.Is(err, unix.EXDEV) {
		t.Fatalf("with only the top directory in the project, a rename gets %v, want %v", err, unix.EXDEV)
	}
	pipe, err := os.Lstat(at("fifo"))
	allSucceed(t, err)
	withTop(func(dir *os.File) error {
		err := joinTree(t.Context(), dir, firstProject, true)
		if now, _ := os.Lstat(at("fifo")); !os.SameFile(pipe, now) {
			t.Error("a FIFO was replaced beside a running pod")
		}
		if errors.Is(err, errInUse) { // newer kernels rename it as it is
			return nil
		}
		return err
	})
	for range 2 {
		withTop(func(dir *os.File) error { return joinTree(t.Context(), dir, firstProject, false) })
		disktest.Compare(t, withoutDirs(), before)
	}
	allSucceed(t, os.WriteFile(at("sub/empty/new"), nil, 0o600))
	for path, want := range map[string]uint32{at("sub/empty/new"): firstProject, at("sparse"): firstProject, disk + "/outside": 0} {
		file, err := os.Open(path)
		allSucceed(t, err)
		flags, err := flagsOf(file)
		if allSucceed(t, err, file.Close()); flags.project != want {
			t.Errorf("%s has the project %d, want %d", path, flags.project, want)
		}
	}
	for _, name := range []string{"sub/large", "sub/empty", "sub/up", "dangling", "empty", "fifo", "socket", "null"} {
		allSucceed(t, os.Rename(at(name), at("moved")), os.RemoveAll(at("moved")))
	}
}
