// Package storage is what a server keeps on its disk for Raft: the log, the votes
// and the snapshots.
//
//	Raft ──> replaced log ──> log cache ──> bounded log ──> timed calls ──> checksums ──> journal ──> bbolt
//
// The replaced log lets Raft go on after a snapshot that ends before the log does.
// The cache holds the latest entries in memory. The bounded log decides, by bytes,
// how much stays behind a snapshot, and has no gaps. The timed calls know which
// write has not returned, for the watchdog that looks for a disk that hangs.
// The journal makes a write durable with one sync, and checkpoints move it to bbolt.
//
// A file is verified before it is used, and each entry when it is read. A server that has
// lost votes or entries that it acknowledged would make others lose them too, so Open
// refuses it, and a Salvage repairs it. Files.Scrub finds damage while the server runs.
package storage

import (
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	bolterrors "go.etcd.io/bbolt/errors"

	"github.com/shepherd-project/shepherd/api/base/datadir"
)

const (
	// LogFile holds the log and the votes.
	LogFile = "raft.db"
	// JournalFile holds the changes that LogFile has not got yet. After a clean stop there are none.
	JournalFile = "raft.journal"
	// SnapshotDir is where raft.FileSnapshotStore keeps snapshots.
	SnapshotDir = "snapshots"
	// openTimeout is how long to wait for a file that another process holds,
	// such as a predecessor that is just ending.
	openTimeout = 2 * time.Second
)

var keyServerID = []byte("ShepherdServerID")

// KeyTerm is the key that Raft keeps its term under. A test asks the library.
const KeyTerm = "CurrentTerm"

// ErrForeignData is returned when the data directory belongs to another server.
var ErrForeignData = errors.New("data directory belongs to another server")

// Config says where a server keeps its log and how much of it.
type Config struct {
	// DataDir holds the log, votes and snapshots. Not used if Log, Stable and
	// Snapshots are all set.
	DataDir string
	// Log, Stable and Snapshots replace the files in DataDir. A Log or Stable
	// that has a Close method is closed with the others only if it was opened
	// with them.
	Log       raft.LogStore
	Stable    raft.StableStore
	Snapshots raft.SnapshotStore
	// SnapshotBytes of entries (twice the size of the last snapshot, if that is
	// more) after a snapshot the next one is due, or up to a quarter earlier.
	SnapshotBytes uint64
	// TrailingLogs entries are kept before a snapshot for followers that lag, or
	// as many as TrailingBytes hold.
	TrailingLogs, TrailingBytes uint64
	SnapshotsKept               int
	// Gate, if set, can delay each write of the log and the votes. Drills stall the disk with it.
	Gate interface{ Wait() }
	// Verifier, if set, checks the commands that earlier builds stored without a checksum.
	Verifier Verifier
	// Committed is an entry that the files are known to have held. Open refuses them if they end before it.
	Committed uint64
}

// DefaultConfig returns a Config in which only DataDir is missing.
func DefaultConfig() Config {
	return Config{SnapshotBytes: 64 << 20, TrailingLogs: 10240, TrailingBytes: 64 << 20, SnapshotsKept: 2}
}

// Files is where a server keeps its log, votes and snapshots.
type Files struct {
	Log       raft.LogStore // of bounded size, the latest entries in memory
	Stable    raft.StableStore
	Snapshots *Snapshots
	Calls     *Calls // that write and have not returned
	cache     *logCache
	bounded   *boundedLog
	suspect   chan struct{} // capacity one

	// These are nil where the caller brought the stores.
	file   *logFile
	dir    *snapshotDir
	opened *logFile // it is set even if only the log or the votes are in it
}

// HasState reports whether a data directory holds a server's log, so that
// there is something to continue.
func HasState(dataDir string) (bool, error) {
	info, err := os.Stat(filepath.Join(dataDir, LogFile))
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	if err != nil {
		return false, Explain("look into", dataDir, err)
	}
	return info.Size() > 0, nil
}

// Open opens the files, or takes the stores, of the server with this ID.
func Open(cfg *Config, id string, logger hclog.Logger) (*Files, error) {
	return openFiles(cfg, id, logger, func(s *Files) error { return s.checkEnd(cfg.Committed) })
}

func openFiles(cfg *Config, id string, logger hclog.Logger, checkEnd func(*Files) error) (_ *Files, err error) {
	s := &Files{Log: cfg.Log, Stable: cfg.Stable, Calls: newCalls(), suspect: make(chan struct{}, 1)}
	s.Calls.gate = cfg.Gate
	defer func() {
		if err != nil && s.opened != nil {
			err = errors.Join(err, s.opened.abandon())
		}
	}()
	kept := cfg.Snapshots
	if s.Log == nil || s.Stable == nil || kept == nil {
		if err := os.MkdirAll(cfg.DataDir, 0o700); err != nil {
			return nil, Explain("create", cfg.DataDir, err)
		}
	}
	if err := s.openLog(cfg, logger); err != nil {
		return nil, err
	}
	if kept == nil {
		if err := s.openSnapshots(cfg, logger); err != nil {
			return nil, err
		}
		kept = s.dir
	}
	if err = s.claim(id); err == nil {
		err = s.bound(cfg, id, kept, checkEnd)
	}
	if err == nil && s.OnDisk() {
		s.file.damage = nil // only a gap before the snapshot gets here, and it was removed
		err = checkEnd(s)
	}
	if errors.Is(err, ErrDamaged) {
		err = Explain("use", filepath.Join(cfg.DataDir, LogFile), err)
	}
	return s, err
}

// bound makes the log one of bounded size, and with no gap.
func (s *Files) bound(cfg *Config, id string, kept raft.SnapshotStore, checkEnd func(*Files) error) (err error) {
	if s.Snapshots, err = newSnapshots(kept); err != nil {
		return err
	}
	if s.OnDisk() { // a start that is refused must not delete entries first
		if err := checkEnd(s); err != nil {
			return err
		}
	}
	if s.bounded, err = newBoundedLog(&timedLog{s.Log, s.Calls}, cfg, s.Snapshots); err != nil {
		return err
	}
	s.bounded.jitterSeed = uint64(crc32.ChecksumIEEE([]byte(id)))
	s.Snapshots.log, s.Snapshots.suspect = s.bounded, s.raiseSuspicion
	s.cache = newLogCache(s.bounded, cachedEntries, cachedBytes)
	s.Log, s.Stable = &replacedLog{LogStore: s.cache, snapshots: s.Snapshots}, &timedStable{s.Stable, s.Calls}
	return nil
}

// Mended is the damage that Open has corrected. It has cost no entry and no vote.
func (s *Files) Mended() []*Damage {
	if s.opened == nil {
		return nil
	}
	return s.opened.mended
}

// LogBytes is the size of all log entries, in bytes.
func (s *Files) LogBytes() uint64 { return s.bounded.size() }

// SnapshotDue holds one value when the log after the last snapshot has become long.
func (s *Files) SnapshotDue() <-chan struct{} { return s.bounded.due }

// NeedsSnapshot reports whether that is still so.
func (s *Files) NeedsSnapshot() bool { return s.bounded.needsSnapshot() }

// openSnapshots opens the directory of the snapshots. The log's lock must be held.
func (s *Files) openSnapshots(cfg *Config, logger hclog.Logger) (err error) {
	if s.dir, err = openSnapshotDir(cfg.DataDir, cfg.SnapshotsKept, logger); err != nil {
		return err
	}
	if err := s.dir.sweep(""); err != nil {
		return Explain("remove half-written snapshots in", s.dir.path, err)
	}
	if err := s.dir.checkNewest(); err != nil {
		return Explain("use", s.dir.path, err)
	}
	return nil
}

// openLog opens the file of log and votes, unless the caller brought both.
func (s *Files) openLog(cfg *Config, logger hclog.Logger) error {
	if s.Log != nil && s.Stable != nil {
		return nil
	}
	path := filepath.Join(cfg.DataDir, LogFile)
	file, err := openLogFile(path, cfg.Verifier, s.raiseSuspicion, logger)
	if err != nil {
		return Explain("open", path, err)
	}
	s.opened = file
	if s.Log == nil && s.Stable == nil {
		s.file = file
	}
	if s.Log == nil {
		s.Log = file
	}
	if s.Stable == nil {
		s.Stable = file
	}
	if err := os.RemoveAll(path + rewriteSuffix); err != nil {
		return Explain("remove", path+rewriteSuffix, err)
	}
	return nil
}

// claim ties the stores to one server: an ID must never vote from another
// server's disk, nor from an empty one.
func (s *Files) claim(id string) error {
	have, err := s.Stable.Get(keyServerID)
	if err != nil && err.Error() != "not found" {
		return fmt.Errorf("read server ID: %w", err)
	}
	if len(have) > 0 {
		if string(have) != id {
			return fmt.Errorf("%w: it belongs to %s, not %s", ErrForeignData, have, id)
		}
		return s.checkTerm()
	}
	if err := s.checkNew(); err != nil {
		return err
	}
	if err := s.Stable.Set(keyServerID, []byte(id)); err != nil {
		return fmt.Errorf("write server ID: %w", err)
	}
	return nil
}

// checkNew returns ErrDamaged if there is a log or a term although no server's ID was
// written before them, as it always is.
func (s *Files) checkNew() error {
	last, err := s.Log.LastIndex()
	if err != nil {
		return fmt.Errorf("find the last entry: %w", err)
	}
	term, err := s.term()
	if err != nil {
		return err
	}
	if last > 0 || term > 0 {
		return damaged("it ends in term %d with entry %d, but has no server ID", term, last)
	}
	return nil
}

// checkTerm returns ErrDamaged if the last entry is of a later term than the one that is
// written down. Raft writes the term first, so the term, and with it a vote, was lost.
func (s *Files) checkTerm() error {
	last, err := s.Log.LastIndex()
	if err != nil || last == 0 {
		return err
	}
	var entry raft.Log
	if err := s.Log.GetLog(last, &entry); errors.Is(err, ErrDamaged) {
		return err
	} else if err != nil {
		return damaged("entry %d: %w", last, err)
	}
	term, err := s.term()
	if err == nil && term < entry.Term {
		err = damaged("its last entry has term %d, but the stored term is %d: its votes are lost", entry.Term, term)
	}
	return err
}

// term is the latest that this server has taken part in, 0 for none.
func (s *Files) term() (uint64, error) {
	term, err := s.Stable.GetUint64([]byte(KeyTerm))
	if err != nil && err.Error() != "not found" { // as Raft itself tells
		return 0, fmt.Errorf("read the term: %w", err)
	}
	return term, nil
}

// Close closes what was opened with it.
func (s *Files) Close() error {
	if s.opened == nil {
		return nil
	}
	if err := s.opened.Close(); err != nil {
		return fmt.Errorf("close log: %w", err)
	}
	return nil
}

// Explain turns the usual reasons why files cannot be opened into a sentence
// that says what to do.
func Explain(what, path string, err error) error {
	return datadir.DisplayError(explain(what, path, err))
}

func explain(what, path string, err error) error {
	switch {
	case errors.Is(err, bolterrors.ErrTimeout):
		return fmt.Errorf("cannot %s %s: the file is locked by another process; is a server running with this data directory? (%w)", what, path, err)
	case errors.Is(err, syscall.ENOSPC), errors.Is(err, syscall.EDQUOT):
		return fmt.Errorf("cannot %s %s: no space is left on that file system (%w)", what, path, err)
	case errors.Is(err, syscall.EROFS):
		return fmt.Errorf("cannot %s %s: the file system is read-only (%w)", what, path, err)
	case errors.Is(err, fs.ErrPermission):
		return fmt.Errorf("cannot %s %s: wrong owner or mode, %s and this process runs as user %d; use sudo (%w)", what, path, owner(path), os.Geteuid(), err)
	case errors.Is(err, ErrDamaged):
		return fmt.Errorf("cannot %s %s: %w; votes and entries may be missing, so this server must not use it: empty the data directory "+
			"%s, except for backups and backup-passphrase, and start the server with the command that it joined with. "+
			"If no other server is left, keep the directory: run `shepherd recover --accept-loss`, or restore a backup", what, path, err, filepath.Dir(path))
	}
	return fmt.Errorf("cannot %s %s: %w", what, path, err)
}

// owner says who owns the path, or the nearest directory above that exists.
func owner(path string) string {
	for {
		info, err := os.Stat(path)
		if err == nil {
			if uid, ok := ownerID(info); ok {
				return fmt.Sprintf("%s belongs to user %d with mode %v", path, uid, info.Mode())
			}
			return fmt.Sprintf("%s has mode %v", path, info.Mode())
		}
		parent := filepath.Dir(path)
		if parent == path {
			return "its owner is unknown"
		}
		path = parent
	}
}
