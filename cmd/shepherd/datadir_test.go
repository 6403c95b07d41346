package main

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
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
