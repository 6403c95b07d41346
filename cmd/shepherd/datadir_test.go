package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

func mustBeEmpty(t *testing.T, dir string) {
	t.Helper()
	entries, err := os.ReadDir(dir)
	if err != nil || len(entries) > 0 {
		t.Errorf("%s has %v, %v; want nothing", dir, entries, err)
	}
}

func (p *process) mustRefuse(want string) {
	p.t.Helper()
	code := p.wait(20 * time.Second)
	if code != 1 || !strings.Contains(p.out.String(), want) {
		p.t.Fatalf("exit %d, want 1 with %q", code, want)
	}
}

// TestUnmountedDataDiskLosesNothing takes the disk from under the second copy of acknowledged writes.
//
//gate:ci a repair in the bare mount point lost acknowledged writes
func TestUnmountedDataDiskLosesNothing(t *testing.T) {
	testenv.Root(t)
	t.Parallel() // it waits for the scrubbers
	a, b, c := bootstrap(t, "a"), newServer(t, "b"), newServer(t, "c")
	disk := t.TempDir()
	check(t, os.Mkdir(b.dir, 0o700))
	check(t, syscall.Mount(disk, b.dir, "", syscall.MS_BIND, ""))
	t.Cleanup(func() { unmount(t, b.dir) })
	b.extra = snapshotOften
	b.joinVia(t, a)
	c.joinVia(t, a)
	a.awaitVoters(3)
	c.kill()

	check(t, syscall.Unmount(b.dir, syscall.MNT_DETACH))
	onDisk := *b
	onDisk.dir = disk
	onDisk.spoil("raft.db", os.Remove) // both scrubbers have to write
	onDisk.spoil("data.keys", cutShort)
	onDisk.awaitRepair(filepath.Join(b.dir, "raft.db"), "from memory")
	onDisk.awaitRepair(filepath.Join(b.dir, "data.keys"), "from memory")
	for i := range 20 {
		a.mustCreate(fmt.Sprint("write-", i))
	}
	for path, want := range map[string]string{wire.PathDiagnosis: b.dir + " was unmounted", wire.PathStatus: b.dir, backup.PathReport: b.dir} {
		_, body, err := onDisk.get(path)
		if err != nil || !strings.Contains(body, want) || strings.Contains(body+b.out.String(), "/proc/self/fd") {
			t.Errorf("%s = %s, %v; want %q, and no descriptor there or in the log", path, body, err, want)
		}
	}
	a.kill()
	b.kill()

	b.run(t, "--bootstrap").mustRefuse("its disk is not mounted")
	start(t, nil, "--mode", "agent", "--data-dir", b.dir).mustRefuse("its disk is not mounted")
	start(t, nil, "recover", "--data-dir", b.dir).mustRefuse("its disk is not mounted")
	if _, err := new(backup.Backup).Restore(backup.RestoreConfig{DataDir: b.dir}); err == nil || !strings.Contains(err.Error(), "its disk is not mounted") {
		t.Errorf("Restore = %v, want a refusal of the bare mount point", err)
	}
	mustBeEmpty(t, b.dir)
	check(t, syscall.Mount(disk, b.dir, "", syscall.MS_BIND, ""))
	b.run(t)
	c.run(t)
	for i := range 20 {
		c.mustHave(fmt.Sprint("write-", i))
	}
	a.run(t).awaitVoters(3)
}

// TestReplacedDataDirectory puts a copy in the directory's place, and later deletes the directory.
func TestReplacedDataDirectory(t *testing.T) {
	t.Parallel() // it waits for the scrubbers
	a := newServer(t, "a")
	a.extra = []string{"--backup-interval", "0"} // its files would vanish while they are copied
	a.run(t, "--bootstrap").awaitReady()
	original := a.dir + "-moved"
	check(t, os.Rename(a.dir, original))
	check(t, os.CopyFS(a.dir, os.DirFS(original)))
	a.mustCreate("after-the-copy")
	a.signal(syscall.SIGTERM)
	a.wait(30 * time.Second)
	a.run(t).mustRefuse("outdated copy")

	check(t, os.RemoveAll(a.dir))
	check(t, os.Rename(original, a.dir))
	a.run(t).awaitReady()
	check(t, os.Rename(a.dir, original))
	eventually(t, time.Minute, "delete the directory", func() error { return os.RemoveAll(original) })
	a.awaitRepair("raft.db", "from memory")
	a.awaitRepair("data.keys", "from memory")
	a.kill()
	a.run(t).mustHave("after-the-copy")
}

// bindMount mounts a directory until the test ends, or until the returned function is called.
func bindMount(t *testing.T, dir, point string) (detach func()) {
	t.Helper()
	check(t, os.MkdirAll(point, 0o700))
	check(t, syscall.Mount(dir, point, "", syscall.MS_BIND, ""))
	detach = sync.OnceFunc(func() { check(t, syscall.Unmount(point, syscall.MNT_DETACH)) })
	t.Cleanup(detach)
	return detach
}

// TestCurrentDataStartsOnAFormerMountPoint moves the data of a server that has marked its mount point.
func TestCurrentDataStartsOnAFormerMountPoint(t *testing.T) {
	testenv.Root(t)
	for _, move := range []string{"back", "back over its old copy", "back under a mark of v0.5.0",
		"back over its old copy under a mark of v0.5.0", "one directory deeper"} {
		t.Run(move, func(t *testing.T) {
			a, disk := newServer(t, "a"), t.TempDir()
			if strings.Contains(move, "old copy") {
				a.run(t, "--bootstrap").awaitReady()
				a.kill()
				check(t, exec.Command("cp", "-a", a.dir+"/.", disk).Run())
			}
			detach := bindMount(t, disk, a.dir)
			a.run(t, "--bootstrap").awaitReady()
			a.mustCreate("on-the-disk")
			a.kill()
			detach()
			if strings.Contains(move, "v0.5.0") {
				var stat syscall.Stat_t
				check(t, syscall.Stat(a.dir, &stat))
				check(t, syscall.Setxattr(a.dir, "user.shepherd.not-data-dir", fmt.Append(nil, stat.Ino), 0))
			}
			a.run(t).mustRefuse("use-this-directory")
			if move == "one directory deeper" {
				a.dir = filepath.Join(a.dir, "shepherd")
				bindMount(t, disk, a.dir)
			} else {
				check(t, exec.Command("cp", "-a", disk+"/.", a.dir).Run())
			}
			mustCatchUp(t, "on-the-disk", a.run(t))
		})
	}
}

// TestStaleCopyMountedOverTheData expects a failed finding, and follows its advice. A mount on the parent directory
// hides the watermark too.
func TestStaleCopyMountedOverTheData(t *testing.T) {
	testenv.Root(t)
	for name, path := range map[string]string{"on the directory": ".", "on its parent": ".."} {
		t.Run(name, func(t *testing.T) {
			user := newBackupUser(t)
			a := bootstrap(t, "a")
			a.kill()
			point, stale := filepath.Join(a.dir, path), t.TempDir()
			check(t, exec.Command("cp", "-a", point+"/.", stale).Run())
			a.run(t).awaitReady()
			a.awaitWatermark("newer")
			a.kill()
			detach := bindMount(t, stale, point)
			for start := range 2 { // the copy's log has become the longer one by the second start
				a.run(t).awaitReady()
				user.fails(a, "doctor", "lost-writes", "is at "+a.dir+", beneath the mount on "+point)
				for i := range 20 {
					a.mustCreate(fmt.Sprint("stale-", start, "-", i))
				}
				a.kill()
			}
			detach()
			a.run(t).mustHave("newer")
			check(t, os.RemoveAll(filepath.Join(a.dir, "repairs.json"))) // it may report the loss of the copy's writes
			if out, _ := user.ctl(a, "doctor"); strings.Contains(out, "lost-writes") {
				t.Errorf("doctor still reports the loss:\n%s", out)
			}
		})
	}
}

func TestAgentWaitsForItsDataDirectory(t *testing.T) {
	lab := newLab(t)
	s := lab.server("a").run(t, "--bootstrap")
	s.awaitReady()
	a := lab.agent("w").run(t, "--mode", "agent", "--join", s.address, "--token-file", s.token(pki.RoleAgent))
	nodes := s.clientset(t).CoreV1().Nodes()
	await := func(condition corev1.NodeConditionType, want bool) {
		t.Helper()
		eventually(t, 20*time.Second, string(condition), func() error {
			node, err := nodes.Get(t.Context(), "w", metav1.GetOptions{})
			if err != nil {
				return err
			}
			got := slices.ContainsFunc(node.Status.Conditions, func(c corev1.NodeCondition) bool { return c.Type == condition && c.Status == corev1.ConditionTrue })
			if got != want {
				return fmt.Errorf("the conditions are %+v", node.Status.Conditions)
			}
			return nil
		})
	}
	await(corev1.NodeReady, true)
	check(t, os.Rename(a.dir, a.dir+"-moved"))
	await("DataDirectoryMissing", true)
	a.awaitLog("paused until its data directory is back")
	check(t, os.Rename(a.dir+"-moved", a.dir)) // fails if the agent has created another
	await("DataDirectoryMissing", false)
	await(corev1.NodeReady, true)
}
