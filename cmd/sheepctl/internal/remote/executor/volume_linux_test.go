package executor

import (
	"bytes"
	"encoding/gob"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
)

func shell(t *testing.T, dir, script string) string {
	t.Helper()
	cmd := exec.Command("sh", "-ec", script)
	cmd.Dir, cmd.Stderr = dir, os.Stderr
	out, err := cmd.Output()
	must(t, err)
	return string(out)
}

func unpackBytes(t *testing.T, archive []byte, dir string) error {
	c := newCall(t)
	c.Input = bytes.NewReader(archive)
	return unpack(c, dir)
}

// Each copy syncs the whole file system.
//
//gate:slow
func TestCopyNoticesEveryDifference(t *testing.T) {
	from, to := t.TempDir(), filepath.Join(t.TempDir(), "local volumes")
	shell(t, from, `chmod 2750 .; mkdir empty; echo one >-a; ln -- -a hard; echo two >'new
line'; ln -s /nowhere link; mkfifo pipe; truncate -s 8M sparse; seq 99999 | dd of=sparse bs=1M seek=3 conv=notrunc status=none
		chmod 4711 hard; touch -h -d 2001-02-03 hard link empty`)
	errXattr := unix.Setxattr(from+"/hard", "user.note", []byte("kept"), 0)
	if !errors.Is(errXattr, unix.ENOTSUP) {
		must(t, errXattr)
	}
	var archive bytes.Buffer
	must(t, pack(&remote.Call{Context: t.Context(), Output: &archive}, from))
	original, err := digest(newCall(t), from)
	must(t, err)
	partial := to + "/partial"
	for _, change := range []string{"echo One >-a", "rmdir empty", "chmod 700 .", "ln -sfn /other link", "touch .extra", ""} {
		must(t, unpackBytes(t, archive.Bytes(), partial))
		shell(t, partial, change)
		if got, err := digest(newCall(t), partial); err != nil || (got == original) != (change == "") {
			t.Errorf("after %q, the digest is %s (%v), and that of the original %s", change, got, err, original)
		}
	}
	const listing = `find . -printf '%p %y %m %n %T@ %l\n' | sort; sha256sum sparse`
	if got, want := shell(t, partial, listing), shell(t, from, listing); got != want {
		t.Errorf("the copy has:\n%swant:\n%s", got, want)
	}
	if xattrs, err := readXattrs(partial + "/hard"); errXattr == nil && string(xattrs["user.note"]) != "kept" {
		t.Errorf("the attributes are %q (%v)", xattrs, err)
	}
	if size, err := measure(newCall(t), partial); err != nil || size <= 0 || size > 4<<20 {
		t.Errorf("the copy takes %d bytes (%v), so its holes are filled", size, err)
	}

	shell(t, to, `mkdir v; echo earlier >v/file`)
	must(t, switchDirs(newCall(t), remote.Rename{From: partial, To: to + "/v"}))
	if got := shell(t, to, `cat v/hard v.set-aside-*/file`); got != "one\nearlier\n" {
		t.Errorf("after the switch: %q, want the copy and the earlier data", got)
	}
	if unpackBytes(t, archive.Bytes()[:archive.Len()-1], partial) == nil {
		t.Error("an incomplete copy passes")
	}
}

func TestUnpackStaysInItsDirectory(t *testing.T) {
	outside := t.TempDir()
	link := entry{Path: "link", Mode: unix.S_IFLNK, Target: outside, UID: uint32(os.Getuid()), GID: uint32(os.Getgid())}
	for _, bad := range []entry{
		{Path: "../escaped", Mode: unix.S_IFDIR}, {Path: "link/escaped", Mode: unix.S_IFDIR},
		{Path: "link", Mode: unix.S_IFDIR | 0o777, Leave: true}, {Path: "link/escaped", SameAs: "link"},
	} {
		before := shell(t, outside, "ls; stat -c %a .")
		var archive bytes.Buffer
		to := gob.NewEncoder(&archive)
		top := entry{Path: ".", Leave: true, Mode: unix.S_IFDIR | 0o700, UID: link.UID, GID: link.GID}
		must(t, errors.Join(to.Encode(link), to.Encode(bad), to.Encode(top)))
		if err := unpackBytes(t, archive.Bytes(), outside+"/../volume"); err == nil || shell(t, outside, "ls; stat -c %a .") != before {
			t.Errorf("%+v is unpacked: %v", bad, err)
		}
	}
}

// Otherwise a copy and both digests would leave out the same file, and the digests would match.
func TestWalkMissesAFileOnlyInATreeInUse(t *testing.T) {
	for _, inUse := range []bool{false, true} {
		dir := t.TempDir()
		shell(t, dir, "touch first second")
		w := walker{inUse: inUse, visit: func(e entry, _ string, _ *unix.Stat_t) error {
			if e.Path != "first" {
				return nil
			}
			return os.Remove(filepath.Join(dir, "second"))
		}}
		err := w.run(t.Context(), dir)
		if (inUse && err != nil) || (!inUse && !errors.Is(err, unix.ENOENT)) {
			t.Errorf("with inUse = %v: %v", inUse, err)
		}
	}
}
