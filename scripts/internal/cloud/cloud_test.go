package cloud

import (
	"errors"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// startWithDisk returns a cloud, and a function that makes a call for its one disk.
func startWithDisk(t *testing.T) (*Cloud, func(Method, string) (Attachment, error)) {
	testenv.Root(t)
	testenv.Programs(t, "mkfs.ext4", "resize2fs")
	c, err := Start(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := c.Close(); err != nil {
			t.Error(err)
		}
	})
	var last Attachment
	do := func(m Method, node string) (Attachment, error) {
		err := Client{Dir: c.dir}.Do(Call{Method: m, Volume: "v", Node: node, Serial: last.Serial, Size: 16 << 20}, func(a Attachment) error {
			last = a
			return nil
		})
		return last, err
	}
	if _, err := do(Create, ""); err != nil {
		t.Fatal(err)
	}
	return c, do
}

func TestViolations(t *testing.T) {
	c, do := startWithDisk(t)
	c.AllowForcedDetach("lost", true)
	for i, step := range []struct {
		method     Method
		node, want string
	}{
		{Stage, "a", `attached to ""`},
		{Attach, "a", ""},
		{Attach, "a", ""},
		{Attach, "b", "still attached to a"},
		{Delete, "", "still attached to a"},
		{Publish, "a", "not staged"},
		{Stage, "a", ""},
		{Publish, "a", ""},
		{Unstage, "a", "still published"},
		{Unpublish, "a", ""},
		{Detach, "a", "still staged"},
		{Unstage, "a", ""},
		{Detach, "a", ""},
		{Attach, "lost", ""},
		{Stage, "lost", ""},
		{Detach, "lost", ""},
		{Attach, "lost", ""},
		{Publish, "lost", "earlier attachment"},
	} {
		_, err := do(step.method, step.node)
		_, recorded := c.Drain()
		for _, got := range []error{err, recorded} {
			if (got == nil) != (step.want == "") || got != nil && !strings.Contains(got.Error(), step.want) {
				t.Fatalf("step %d, %v: %v", i, step, got)
			}
		}
	}
}

func TestForcedDetachEndsAccess(t *testing.T) {
	c, do := startWithDisk(t)
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	runtime.LockOSThread() // the thread and its mount namespace end with the test
	must(unix.Unshare(unix.CLONE_NEWNS))
	must(unix.Mount("", "/", "", unix.MS_REC|unix.MS_PRIVATE, ""))
	stage := func(node string) string {
		_, err := do(Attach, node)
		must(err)
		a, err := do(Stage, node)
		must(err)
		dir := t.TempDir()
		must(unix.Mount(a.Device, dir, "ext4", 0, ""))
		t.Cleanup(func() { must(unix.Unmount(dir, 0)) })
		return filepath.Join(dir, "file")
	}
	file, err := os.Create(stage("a"))
	must(err)
	defer file.Close()
	write := func(text string) error {
		_, err := file.WriteAt([]byte(text), 0)
		return errors.Join(err, file.Sync())
	}
	must(write("before"))
	c.AllowForcedDetach("a", true)
	_, err = do(Detach, "a")
	must(err)
	if write("after") == nil {
		t.Error("the old node can still write")
	}
	if got, err := os.ReadFile(stage("b")); string(got) != "before" {
		t.Errorf("the new node reads %q, %v", got, err)
	}
}
