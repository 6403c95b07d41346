package main

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cluster/storage"
)

// backupUser runs sheepctl, and expects parts of its output.
type backupUser struct {
	t   *testing.T
	ctl func(*testServer, ...string) (string, bool)
}

func newBackupUser(t *testing.T) backupUser { return backupUser{t, sheepctl(t)} }

func (u backupUser) expect(s *testServer, succeeds bool, command string, parts ...string) string {
	u.t.Helper()
	out, ok := u.ctl(s, strings.Fields(command)...)
	if ok != succeeds || slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(out, part) }) {
		u.t.Fatalf("sheepctl %s: succeeded: %v, want %v and %q in:\n%s", command, ok, succeeds, parts, out)
	}
	u.t.Logf("sheepctl %s\n%s", command, out)
	return out
}

func (u backupUser) ok(s *testServer, command string, parts ...string) string {
	u.t.Helper()
	return u.expect(s, true, command, parts...)
}

func (u backupUser) fails(s *testServer, command string, parts ...string) {
	u.t.Helper()
	u.expect(s, false, command, parts...)
}

// wantFinding expects a finding of doctor's check "backup". Others depend on the machine.
func (u backupUser) wantFinding(s *testServer, status, part string) {
	u.t.Helper()
	out, _ := u.ctl(s, "doctor", "-o", "json")
	var report struct {
		Findings []struct{ Check, Status, Message, Remedy string }
	}
	noError(u.t, json.NewDecoder(strings.NewReader(out[max(0, strings.Index(out, "{")):])).Decode(&report))
	for _, f := range report.Findings {
		if f.Check == "backup" && f.Status == status && strings.Contains(f.Message+f.Remedy, part) {
			return
		}
	}
	u.t.Fatalf("doctor has no %s backup finding with %q:\n%s", status, part, out)
}

// wantPaused expects a restored cluster to say that it does not write to a target.
func (u backupUser) wantPaused(s *testServer, target string) {
	u.t.Helper()
	paused := "backups to " + target + " are paused"
	u.fails(s, "backup now", "saved on "+s.name+":", paused)
	u.ok(s, "cluster status", paused, "confirm-restore")
	u.wantFinding(s, "failed", paused)
}

// awaitBackups waits until the report has no problem, and is not pending.
func (s *testServer) awaitBackups(what string) (r backup.Report) {
	s.t.Helper()
	eventually(s.t, 3*time.Minute, what, func() error {
		_, body, err := s.get(backup.PathReport)
		if r = (backup.Report{}); err == nil {
			err = json.Unmarshal([]byte(body), &r)
		}
		if err == nil && (r.Pending || len(r.Problems)+len(r.Silent) > 0 || len(r.Backups) == 0) {
			err = &unexpected{body}
		}
		return err
	})
	return r
}

func (s *testServer) localBackups() []string {
	s.t.Helper()
	files, err := filepath.Glob(filepath.Join(s.dir, backup.LocalDir, "*"))
	noError(s.t, err)
	return files
}

func TestNewClusterBacksItselfUp(t *testing.T) {
	u, dir := newBackupUser(t), t.TempDir()
	a := newServer(t, "a").run(t, "--bootstrap")
	a.awaitReady()
	a.awaitBackups("the first backup")
	u.ok(a, "backup schedule", "every 6h, keep 28,14d,8w", "only on the servers")
	u.wantFinding(a, "warning", "only on the disk of the only server")
	for command, message := range map[string]string{
		"--keep 0": "between 1 and", "--keep 48,6m": "of days (d) or of weeks (w)", "--keep=": "--keep is empty",
		"--interval 1ms": "between 1s", "--interval -1h": "between 1s", "--to backups": "absolute path", "--to=": "--to is empty",
		"--to " + dir: "only the servers have the passphrase", "--s3-region x": "need a target", "--to s3://bucket": "needs --s3-endpoint",
	} {
		u.fails(a, "backup schedule "+command, message)
	}
	u.ok(a, "backup schedule --keep 2", "every 6h, keep 2")
	u.ok(a, "backup passphrase "+dir+"/generated")

	b := newServer(t, "b").joinVia(t, a)
	a.awaitVoters(2)
	a.awaitBackups("a backup of the new server")
	old := slices.Max(b.localBackups())
	last := a.writeSecrets(1, 3)
	if out := u.ok(b, "backup verify", "The backup can be restored."); !strings.Contains(strings.Join(strings.Fields(out), " "), " secrets 0 3 0") {
		t.Errorf("want 3 Secrets that were created since the backup:\n%s", out)
	}
	u.wantFinding(b, "ok", "scheduled every 6h, keep 2")
	u.ok(b, "cluster status", "Backups: every 6h, keep 2")

	// A new passphrase leaves the older backups readable.
	noError(t, os.WriteFile(dir+"/own", []byte("correct horse\n"), 0o600), os.Mkdir(dir+"/shared", 0o700))
	u.fails(b, "backup schedule --to "+dir+"/absent --yes --passphrase-file "+dir+"/own", "unchanged", "absent")
	u.ok(b, "backup schedule --to "+dir+"/shared --yes --passphrase-file "+dir+"/own", dir+"/shared")
	u.fails(b, "backup passphrase "+dir+"/generated", "exists")
	u.ok(a, "backup inspect "+filepath.Base(old), "state's checksum and hash")
	u.fails(a, "backup verify --passphrase-file "+dir+"/generated", "passphrase is wrong")
	u.ok(a, "backup now", "saved on a:", "saved on b:", dir+"/shared")
	if out := u.ok(a, "backup list -o name"); strings.Count(out, ".backup") != 6 {
		t.Errorf("want 2 backups on each server and in the directory:\n%s", out)
	}
	u.fails(a, "backup verify shepherd-x-20300101T000000Z-1.backup", "has no backup")

	u.ok(a, "backup schedule --interval 0", "off")
	u.fails(a, "backup now", "schedule is off")
	a.stopCleanly()
	a.run(t, "--bootstrap").awaitReady()
	u.ok(a, "backup schedule", "off")
	u.wantFinding(a, "warning", "sheepctl backup schedule --interval 6h")

	// What one data directory holds is enough without a cluster.
	a.kill()
	b.kill()
	n, from := newServer(t, "n"), slices.Max(b.localBackups())+" --passphrase-file "+filepath.Join(b.dir, backup.PassphraseFile)
	u.ok(n, "backup verify "+from, "not compared", "The backup can be restored.")
	u.ok(n, "backup restore "+from+" --name n --data-dir "+n.dir)
	n.run(t).awaitReady()
	n.checkEpoch(3, last)
	u.wantPaused(n, "n:"+dir+"/shared")
	if shared, err := filepath.Glob(dir + "/shared/*"); err != nil || len(shared) != 2 {
		t.Errorf("the unconfirmed cluster must leave the two backups of its original: %v %v", shared, err)
	}
	u.ok(n, "cluster confirm-restore", "the cluster is confirmed")
	n.awaitBackups("backups of the restored cluster")
	if shared, err := filepath.Glob(dir + "/shared/*"); err != nil || len(shared) != 3 {
		t.Errorf("the restored cluster must add one backup, and leave those of its original: %v %v", shared, err)
	}
}

// A cluster without a schedule is like one that an earlier release has bootstrapped.
func TestClusterWithoutBackupSchedule(t *testing.T) {
	u := newBackupUser(t)
	s := newServer(t, "a").run(t, "--bootstrap", "--backup-interval=0")
	s.awaitReady()
	s.stopCleanly()
	s.run(t, "--bootstrap").awaitReady()
	u.wantFinding(s, "warning", "sheepctl backup schedule --interval 6h")
	u.ok(s, "cluster status", "Backups: off")
	u.fails(s, "backup passphrase -", "no backup schedule")
	u.ok(s, "backup schedule --interval 6h", "every 6h, keep 28,14d,8w")
	if files := s.localBackups(); len(files) != 1 {
		t.Errorf("backups: %v", files)
	}
}

func TestBackupsLeaveSpaceForTheLog(t *testing.T) {
	needMounts(t)
	u, disk := newBackupUser(t), t.TempDir()
	mountFor(t, "tmpfs", disk, "tmpfs", 0, "size=1g")
	s := newServer(t, "a")
	s.dir = filepath.Join(disk, "a")
	s.run(t, "--bootstrap").awaitReady()
	s.awaitBackups("the first backup")
	first := s.localBackups()

	resize(t, disk, "size=400m")
	u.fails(s, "backup now", "so that the Raft log keeps enough space")
	if free, err := storage.FreeBytes(disk); err != nil || free < 300<<20 || !slices.Equal(s.localBackups(), first) {
		t.Errorf("%d bytes are free (%v), with the backups %v", free, err, s.localBackups())
	}
	s.writeSecrets(1, 1)
	u.wantFinding(s, "failed", "free some space")
	u.ok(s, "cluster status", "Warning: backups to a:")
	if failing := s.metric(fmt.Sprintf(`shepherd_backup_target_failing{kind=%q}`, backup.KindLocal)); failing != 1 {
		t.Errorf("the metric is %v", failing)
	}

	resize(t, disk, "size=1g")
	s.awaitBackups("backups resume")
}

func resize(t *testing.T, tmpfs, options string) {
	t.Helper()
	noError(t, syscall.Mount("tmpfs", tmpfs, "tmpfs", syscall.MS_REMOUNT, options))
}
