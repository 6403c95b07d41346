package volumetask

import (
	"errors"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/host/disktest"
	"github.com/shepherd-project/shepherd/agent/volume/staging"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// readableBy7 is an ACL that lets user 7 read.
const readableBy7 = "\x02\x00\x00\x00\x01\x00\x07\x00\xff\xff\xff\xff\x02\x00\x04\x00\x07\x00\x00\x00" +
	"\x04\x00\x05\x00\xff\xff\xff\xff\x10\x00\x05\x00\xff\xff\xff\xff\x20\x00\x00\x00\xff\xff\xff\xff"

// eachWay runs a fill directly, and one through FUSE. It passes the name of the new volume to both functions.
func (n *node) eachWay(v volumebackup.Volume, before, after func(name string)) {
	for name, bytes := range map[string]int64{"direct": v.Bytes, "sparse": 1 << 40} {
		v.Name, v.Bytes = name, bytes
		before(name)
		n.fill(v)
		after(name)
	}
}

func TestEveryKindOfAttributeComesBack(t *testing.T) {
	eachRestic(t, 64<<20, func(t *testing.T, n *node) {
		file := n.dir("data/file")
		must(t, os.Mkdir(n.dir("data"), 0o700), os.WriteFile(file, []byte("rows"), 0o750), os.WriteFile(n.dir("data/plain"), nil, 0o600))
		for name, value := range map[string]string{
			"user.note": "a\x00b", "user.empty": "", "trusted.note": "c", "security.note": "d",
			"security.capability":     "\x01\x00\x00\x02\x00\x04" + strings.Repeat("\x00", 14),
			"system.posix_acl_access": readableBy7,
		} {
			must(t, unix.Setxattr(file, name, []byte(value), 0))
		}
		_, copies := n.backup("", n.volume("data"))
		must(t, unix.Setxattr(n.LocalDir, "system.posix_acl_default", []byte(readableBy7), 0)) // no file may inherit it
		n.eachWay(copies[0], func(string) {}, func(name string) {
			disktest.Compare(t, disktest.Describe(t, n.dir(name)), disktest.Describe(t, n.dir("data")))
		})
	})
}

// The view stops listing attributes once restic has listed those of the top directory. Each run of restic must get them.
func TestAttributeOfOnlyTheTopDirectoryComesBack(t *testing.T) {
	eachRestic(t, 64<<20, func(t *testing.T, n *node) {
		must(t, os.MkdirAll(n.dir("data/dir"), 0o700), os.WriteFile(n.dir("data/dir/file"), []byte("rows"), 0o600))
		must(t, unix.Setxattr(n.dir("data"), "trusted.note", []byte("kept"), 0))
		v := n.volume("data")
		for _, suffix := range []string{"-first", "-next"} {
			_, copies := n.backup(suffix, v)
			n.fill(copies...)
			value := make([]byte, len("kept"))
			if _, err := unix.Getxattr(n.dir("data"+suffix), "trusted.note", value); err != nil || string(value) != "kept" {
				t.Errorf("the attribute of data%s = %q, %v", suffix, value, err)
			}
		}
	})
}

// A security module labels each new file, and refuses to remove the label. On a kernel without one, the test
// labels the files before restic writes them. The labels must stay.
func TestRestoreLeavesTheLabelsOfTheNode(t *testing.T) {
	labels := []string{"security.selinux", "security.SMACK64"}
	label := func(path string) (err error) {
		for _, name := range labels {
			if _, missing := unix.Getxattr(path, name, nil); missing != nil {
				err = errors.Join(err, unix.Setxattr(path, name, []byte("node"), 0))
			}
		}
		return err
	}
	eachRestic(t, 64<<20, func(t *testing.T, n *node) {
		must(t, os.Mkdir(n.dir("data"), 0o700), os.WriteFile(n.dir("data/file"), []byte("rows"), 0o600))
		_, copies := n.backup("", n.volume("data"))
		n.eachWay(copies[0], func(name string) {
			dir := filepath.Join(staging.Fill(n.LocalDir, name), "data")
			prepare := sync.OnceValue(func() error {
				return errors.Join(os.Mkdir(dir, 0o700), os.WriteFile(dir+"/file", nil, 0o600), label(dir), label(dir+"/file"))
			})
			n.setIntercept(func(_ http.ResponseWriter, r *http.Request) bool {
				if isRequest(r, "GET", "keys") && prepare() != nil {
					t.Error(prepare())
				}
				return false
			})
		}, func(name string) {
			for _, path := range []string{n.dir(name), n.dir(name + "/file")} {
				for _, label := range labels {
					if _, err := unix.Getxattr(path, label, nil); err != nil {
						t.Errorf("%s of %s: %v", label, path, err)
					}
				}
			}
		})
	})
}

func TestBackupKeepsNoSELinuxLabel(t *testing.T) {
	n, v := smallNode(t, "restic")
	const foreign = "system_u:object_r:tmp_t:s0:c86"
	if err := unix.Setxattr(n.dir("data/file"), "security.selinux", []byte(foreign), 0); err != nil {
		t.Log("the policy refuses the label, so the file keeps its own:", err)
	}
	hideFUSE(t)
	_, copies := n.backup("-new", v)
	n.fill(copies...)
	if file := disktest.Describe(t, n.dir("data-new"))["/file"]; file == "" || strings.Contains(file, foreign) {
		t.Errorf("the restored file is %q", file)
	}
}

func TestBackupReportsThatRestoresFail(t *testing.T) {
	n, v := smallNode(t, "restic")
	bin := t.TempDir()
	script := "#!/bin/sh\ncase \"$*\" in *' restore '*) echo permission denied >&2; exit 1; esac\nexec " +
		testenv.Program(t, "restic") + " \"$@\"\n"
	must(t, os.WriteFile(bin+"/restic", []byte(script), 0o755))
	t.Setenv("PATH", bin+":"+os.Getenv("PATH"))
	n.assign(backup, v)
	if r := n.finish(); r.Error != "" || len(r.Snapshots) != 1 || !strings.Contains(r.RestoreError, "permission denied") {
		t.Errorf("report = %+v, want a snapshot and the error of its restore", r)
	}
}
