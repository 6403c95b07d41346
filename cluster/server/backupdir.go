package server

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/shepherd-project/shepherd/api/base/datadir"
	"github.com/shepherd-project/shepherd/api/base/fsprobe"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cluster/internal/mounts"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/cluster/server/internal/optional"
)

const (
	// backupDirFile, in the data directory, holds a backupDirRecord.
	backupDirFile = "backup-dir.json"
	// scheduleDirFile is the same for the directory of the cluster's schedule.
	scheduleDirFile = "backup-target.json"
	// replacedWarning is how long the server warns of a backup directory that was replaced.
	replacedWarning = 24 * time.Hour
)

// backupDirRecord is how the backup directory looked when it was last usable.
type backupDirRecord struct {
	Dir        string `json:"dir"` // without symbolic links
	Mount      string `json:"mount"`
	Inode      uint64 `json:"inode"`
	HasBackups bool   `json:"hasBackups"`
}

// backupDir decides whether scheduled backups may be written. A bare mount point is as writable
// as the file system that belongs on it, so it also compares the mounts with those that the host
// declares, and with those of earlier checks. It is safe for concurrent use.
type backupDir struct {
	setting  string // what messages call the directory
	schedule backup.Schedule
	write    func() error // tries whether a backup can be written
	file     string       // of the record

	mu       sync.Mutex // guards what follows, and the file
	mount    string
	replaced time.Time
}

// CheckBackupMount fails if the host declares a file system for dir that is not mounted.
func CheckBackupMount(dir string) error { return checkMount("--backup-dir", dir) }

func checkMount(setting, dir string) error {
	table, target, err := mounts.Locate(dir)
	if err == nil {
		err = table.CheckDeclared("/etc", target)
	}
	if err != nil {
		return fmt.Errorf("%s %s: %w", setting, dir, err)
	}
	return nil
}

func (b *backupDir) try(context.Context) (state optional.State, err error) {
	s := &b.schedule
	fsprobe.Await(s.Dir, fsprobe.Stat)
	if err := errors.Join(sandboxed(b.setting, s.Dir, true), sandboxed("--backup-passphrase-file", s.PassphraseFile, false)); err != nil {
		return state, err
	}
	entries, unreadable := os.ReadDir(s.Dir) // first, because it triggers an automount
	table, target, err := mounts.Locate(s.Dir)
	if err = errors.Join(err, checkMount(b.setting, s.Dir)); err != nil {
		return state, err
	}
	before, damaged := b.recorded(target)
	if before.Mount != "" && table.Missing(target, before.Mount) {
		return state, fmt.Errorf("%s %s: nothing is mounted on %s, where the backups were: mount it, or remove %s to use the local disk", b.setting, s.Dir, before.Mount, datadir.Display(b.file))
	}
	if err := b.write(); err != nil {
		return state, err
	}
	var stat syscall.Stat_t
	if err := errors.Join(unreadable, syscall.Stat(target, &stat)); err != nil {
		return state, fmt.Errorf("%s %s: %w", b.setting, s.Dir, err)
	}
	now := backupDirRecord{Dir: target, Mount: table.Point(target), Inode: stat.Ino}
	now.HasBackups = slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return strings.HasSuffix(e.Name(), ".backup") })
	return b.accept(before, now, damaged), nil
}

// recorded returns the zero record if there is none for this directory.
func (b *backupDir) recorded(dir string) (r backupDirRecord, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	text, err := os.ReadFile(b.file)
	if errors.Is(err, fs.ErrNotExist) {
		return r, nil
	}
	if err == nil {
		err = json.Unmarshal(text, &r)
	}
	if err != nil || r.Dir != dir {
		return backupDirRecord{}, err
	}
	return r, nil
}

// accept records a usable directory. Trouble with the record stops no backup.
func (b *backupDir) accept(before, now backupDirRecord, trouble error) optional.State {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.mount = now.Mount
	// Seen from a container, a bare mount point of the host differs only in this way.
	if before.HasBackups && !now.HasBackups && before.Inode != now.Inode && before.Mount == now.Mount {
		b.replaced = time.Now()
	}
	if now != before {
		text, err := json.Marshal(now)
		if err == nil {
			err = pki.WriteFile(b.file, text)
		}
		trouble = errors.Join(trouble, err)
	}
	state := optional.State{Evidence: fmt.Sprintf("%s is writable, on the file system mounted on %s", b.schedule.Dir, now.Mount)}
	switch {
	case time.Since(b.replaced) < replacedWarning:
		state.Warning = fmt.Sprintf("--backup-dir %s was replaced by a directory without the earlier backups: it may be a bare mount point", b.schedule.Dir)
		state.Remedy = "mount its file system; if the change was intended, this warning ends after a day or a restart"
	case trouble != nil:
		state.Warning = fmt.Sprintf("an unmounted --backup-dir may go unnoticed: %s: %v", datadir.Display(b.file), datadir.DisplayError(trouble))
		state.Remedy = "check the disk of --data-dir"
	}
	return state
}

// mountPoint is that of the last check that passed.
func (b *backupDir) mountPoint() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.mount
}

func newBackupDir(cfg *Config) *backupDir {
	return &backupDir{setting: "--backup-dir", schedule: cfg.Backups, write: cfg.Backups.Try, file: filepath.Join(cfg.DataDir, backupDirFile)}
}

// scheduleDir is for the directory of the cluster's schedule.
func scheduleDir(dataDir, dir string) *backupDir {
	s := backup.Schedule{Dir: dir}
	return &backupDir{setting: "the directory", schedule: s, write: s.TryDir, file: filepath.Join(dataDir, scheduleDirFile)}
}
