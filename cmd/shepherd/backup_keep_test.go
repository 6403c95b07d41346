package main

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/cluster/storage"
)

var backupStamp = regexp.MustCompile(`\d{8}T\d{6}Z`)

// plantBackups copies the oldest backup of a directory, as if it had been made on each of the days before.
// It returns the copies, that of yesterday first.
func plantBackups(t *testing.T, dir string, days int) (planted []string) {
	t.Helper()
	files, err := filepath.Glob(dir + "/*.backup")
	noError(t, err)
	content, err := os.ReadFile(files[0])
	noError(t, err)
	for day := range days {
		made := time.Now().UTC().AddDate(0, 0, -1-day)
		file := backupStamp.ReplaceAllString(files[0], made.Format("20060102T150405Z"))
		noError(t, os.WriteFile(file, content, 0o600))
		planted = append(planted, file)
	}
	return planted
}

func existing(files []string) []string {
	return slices.DeleteFunc(slices.Clone(files), func(file string) bool {
		_, err := os.Stat(file)
		return err != nil
	})
}

func TestBurstOfBackupsLeavesTheOlderOnes(t *testing.T) {
	u, target := newBackupUser(t), t.TempDir()
	s := newServer(t, "a").run(t, "--bootstrap")
	s.awaitReady()
	s.awaitBackups("the first backup")
	u.ok(s, "backup passphrase -")
	u.ok(s, "backup schedule --to "+target, "keep 28,14d,8w")
	places := [][]string{plantBackups(t, filepath.Dir(s.localBackups()[0]), 70), plantBackups(t, target, 70)}
	for range 30 {
		u.ok(s, "backup now")
	}
	// The bounds leave room for the day of the week, and for a midnight during the test.
	for _, planted := range places {
		days, weeks, beyond := existing(planted[:12]), existing(planted[13:56]), existing(planted[56:])
		if len(days) != 12 || len(weeks) < 4 || len(weeks) > 6 || len(beyond) > 0 {
			t.Errorf("want 14 days and 8 weeks: %v", existing(planted))
		}
	}
	u.ok(s, "backup verify "+filepath.Base(places[1][6]), "The backup can be restored.")

	u.ok(s, "backup schedule --keep 2,4d", "every 6h, keep 2,4d")
	s.stopCleanly()
	s.run(t, "--bootstrap").awaitReady()
	u.ok(s, "backup schedule --interval 1h", "every 1h, keep 2,4d")
	for _, planted := range places {
		if len(existing(planted[:2])) != 2 || len(existing(planted[3:])) > 0 {
			t.Errorf("want 4 days: %v", existing(planted))
		}
	}
}

func TestFullDiskCostsNoBackup(t *testing.T) {
	needMounts(t)
	u, disk := newBackupUser(t), t.TempDir()
	mountFor(t, "tmpfs", disk, "tmpfs", 0, "size=640m")
	s := newServer(t, "a")
	s.dir = filepath.Join(disk, "a")
	s.run(t, "--bootstrap").awaitReady()
	s.awaitBackups("the first backup")
	for range 4 {
		u.ok(s, "backup now")
	}
	before := s.localBackups()

	free, err := storage.FreeBytes(disk)
	noError(t, err)
	filler, err := os.Create(filepath.Join(disk, "filler"))
	noError(t, err)
	noError(t, syscall.Fallocate(int(filler.Fd()), 0, 0, int64(free)-128<<10), filler.Close())
	u.fails(s, "backup now", "so that the Raft log keeps enough space")
	if after := s.localBackups(); len(before) != 5 || !slices.Equal(after, before) {
		t.Errorf("of %v, a full disk has left %v", before, after)
	}
}

func TestPassphraseChangesOnlyOnPurpose(t *testing.T) {
	u, dir, first, second := newBackupUser(t), t.TempDir(), t.TempDir(), t.TempDir()
	s := newServer(t, "a").run(t, "--bootstrap")
	s.awaitReady()
	s.awaitBackups("the first backup")
	saved, keys := " --passphrase-file "+dir+"/saved", " --passphrase-file "+dir+"/keys"
	noError(t, os.WriteFile(dir+"/keys", []byte("aws_access_key_id=KEY\naws_secret_access_key=SECRET\n"), 0o600))
	u.ok(s, "backup passphrase "+dir+"/saved")

	u.ok(s, "backup schedule --to "+first+saved, "Volumes:   included")
	u.ok(s, "backup schedule --volumes=false", "Volumes:   not included")
	u.ok(s, "backup schedule --to "+first+"/", "Volumes:   not included")
	u.fails(s, "backup schedule --to "+second+keys, "unchanged", "another passphrase", "--yes")
	u.ok(s, "backup schedule", "Target:    "+first)
	u.ok(s, "backup schedule --to "+second, "Target:    "+second, "Volumes:   included")
	u.ok(s, "backup verify"+saved, second)
	u.fails(s, "backup schedule --yes --to "+dir+"/absent"+keys, "unchanged")
	if out := u.ok(s, "history"); strings.Contains(out, "passphrase") {
		t.Errorf("the history has a change that was not made:\n%s", out)
	}

	u.ok(s, "backup schedule --yes"+keys, "The passphrase has changed")
	u.fails(s, "backup verify"+saved, "passphrase is wrong")
	if out := u.ok(s, "history", "has changed the passphrase"); strings.Contains(out, "aws_") {
		t.Errorf("the history has the passphrase:\n%s", out)
	}
	if out := u.ok(s, "backup schedule --to none", "none, so the backups are only on the servers"); strings.Contains(out, "Volumes:") {
		t.Errorf("volumes are on without a target:\n%s", out)
	}
}
