package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/dustin/go-humanize"

	"github.com/shepherd-project/shepherd/api/atomicfile"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/vault"
	"github.com/shepherd-project/shepherd/cluster/storage"
)

// Names in a server's data directory.
const (
	// LocalDir holds the server's own scheduled backups.
	LocalDir = "backups"
	// PassphraseFile opens them when no server runs. It is outside LocalDir, so that a copy of
	// that directory reveals nothing.
	PassphraseFile = "backup-passphrase"
)

// Local backups share their disk with the Raft log, and all servers make them alike. These limits
// keep them from filling it.
const (
	// localShare is the divisor for the space that backups may keep: a tenth of what would be free without them.
	localShare = 10
	// A new backup must leave minFree and the size of snapshotReserve more backups, for the log and its snapshots.
	minFree         = 512 << 20
	snapshotReserve = 3
)

// Disk is the file system of a server's data directory.
type Disk struct {
	DataDir string
	// Free returns the free bytes on the file system of a directory.
	Free func(dir string) (uint64, error)
	// Holds reports whether a directory is on this file system.
	Holds func(dir string) (bool, error)
}

// admit refuses a backup that would leave the Raft log too little space. A nil Disk refuses none.
func (d *Disk) admit(dir string, size int64) error {
	if d == nil {
		return nil
	}
	if holds, err := d.Holds(dir); err != nil || !holds {
		return err
	}
	free, err := d.Free(dir)
	if need := uint64(minFree + (1+snapshotReserve)*size); err == nil && free < need {
		err = fmt.Errorf("the disk of %s has %s free, and a backup of %s needs %s so that the Raft log keeps enough space",
			d.DataDir, humanize.IBytes(free), humanize.IBytes(uint64(size)), humanize.IBytes(need))
	}
	return err
}

// target is for the server's own backups.
func (d *Disk) target() dirTarget {
	dir := filepath.Join(d.DataDir, LocalDir)
	return dirTarget{Dir: vault.Dir{Path: dir, Admit: func(_ context.Context, size int64) error { return d.admit(dir, size) }}}
}

// prepare makes the directory, and stores the passphrases before anything is encrypted with them.
// Those that the file already has stay: older backups on this disk may need them.
func (d *Disk) prepare(p *policy) error {
	dir, file := d.target().Path, filepath.Join(d.DataDir, PassphraseFile)
	if err := os.Mkdir(dir, 0o700); err != nil && !errors.Is(err, fs.ErrExist) {
		return storage.Explain("create", dir, err)
	}
	if err := d.removeBegun(); err != nil {
		return err
	}
	before, err := os.ReadFile(file)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return storage.Explain("read", file, err)
	}
	old := ParsePassphrase(before)
	text := passphraseText(p.Passphrase, p.Earlier, []string{string(old.Secret)}, old.earlier)
	if bytes.Equal(text, before) {
		return nil
	}
	if err := atomicfile.Save(file, text, 0o600); err != nil {
		return storage.Explain("write", file, err)
	}
	return nil
}

// removeBegun removes what a killed server left. No other process writes here.
func (d *Disk) removeBegun() error {
	t := d.target()
	saved, err := t.list(context.Background())
	for _, b := range saved {
		if b.begun {
			err = errors.Join(err, t.Delete(context.Background(), b.name))
		}
	}
	return err
}

// overShare names the oldest of the backups that must go for the rest to fit their share of the
// disk. It never names latest.
func overShare(latest savedBackup, kept []savedBackup, free uint64) (names []string) {
	others := newestOthers(latest, kept)
	used := latest.size
	for _, b := range others {
		used += b.size
	}
	share := (int64(free) + used) / localShare
	for i := len(others) - 1; i >= 0 && used > share; i-- {
		names, used = append(names, others[i].name), used-others[i].size
	}
	return names
}
