package backup

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/dustin/go-humanize"

	"github.com/shepherd-project/shepherd/api/base/atomicfile"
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
	// localShare is the divisor for the space that backups may keep: a tenth of the disk. It does not
	// depend on the free space, so no other writer can make a server remove backups.
	localShare = 10
	// A new backup must leave minFree and the size of snapshotReserve more backups, for the log and its snapshots.
	minFree         = 512 << 20
	snapshotReserve = 3
)

// Disk is the file system of a server's data directory.
type Disk struct {
	DataDir string
	// Free and Size return the free and the total bytes of the file system of a directory.
	Free, Size func(dir string) (uint64, error)
	// Holds reports whether a directory is on this file system.
	Holds func(dir string) (bool, error)
	// MakeSpace asks the machine's agent for that many free bytes, and waits for them. It may be nil.
	MakeSpace func(ctx context.Context, bytes int64) error
}

// neededFor returns the free bytes that a backup of that size needs.
func neededFor(size int64) int64 { return minFree + (1+snapshotReserve)*size }

// errNoSpace is in the refusals of admit.
var errNoSpace = errors.New("so that the Raft log keeps enough space")

// ask is admit for a backup, to which the node's kept data gives way.
func (d *Disk) ask(ctx context.Context, dir string, size int64) error {
	refusal := d.admit(dir, size)
	if !errors.Is(refusal, errNoSpace) || d.MakeSpace == nil {
		return refusal
	}
	if err := d.MakeSpace(ctx, neededFor(size)); err != nil {
		return fmt.Errorf("%w (%w)", refusal, err)
	}
	return d.admit(dir, size)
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
	if need := uint64(neededFor(size)); err == nil && free < need {
		err = fmt.Errorf("the disk of %s has %s free, and a backup of %s needs %s %w",
			d.DataDir, humanize.IBytes(free), humanize.IBytes(uint64(size)), humanize.IBytes(need), errNoSpace)
	}
	return err
}

// target is for the server's own backups.
func (d *Disk) target() dirTarget {
	dir := filepath.Join(d.DataDir, LocalDir)
	return dirTarget{Dir: vault.Dir{Path: dir, Admit: func(ctx context.Context, size int64) error { return d.ask(ctx, dir, size) }}}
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

// overShare names the backups that must go for the rest to fit their share of the disk. Those of
// a burst go first, so that they push out no older one, and then the oldest. It never names latest.
func overShare(latest savedBackup, kept []savedBackup, diskSize uint64, interval time.Duration) (names []string) {
	var burst, older []savedBackup // the oldest first
	used := latest.size
	for _, b := range slices.Backward(newestOthers(latest, kept)) {
		used += b.size
		sameDay := b.made.Format(time.DateOnly) == latest.made.Format(time.DateOnly)
		if sameDay && latest.made.Sub(b.made) < interval {
			burst = append(burst, b)
		} else {
			older = append(older, b)
		}
	}
	share := int64(diskSize / localShare)
	for _, b := range slices.Concat(burst, older) {
		if used <= share {
			break
		}
		names = append(names, b.name)
		used -= b.size
	}
	return names
}
