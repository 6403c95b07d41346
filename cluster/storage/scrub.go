package storage

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"strings"
	"syscall"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"

	"github.com/shepherd-project/shepherd/api/datadir"
)

const (
	// keyCommitted holds an index that was committed. It shows that a snapshot is missing where
	// the log is empty.
	keyCommitted = "ShepherdCommitted"
	// rewriteSuffix is that of a log file while it is written anew.
	rewriteSuffix = ".repair"
)

// Damage is an ErrDamaged that names its file.
type Damage struct {
	Path string
	Err  error
}

// Cause is what is wrong with the file.
func (d *Damage) Cause() string {
	return strings.ReplaceAll(datadir.Display(d.Err.Error()), ErrDamaged.Error()+": ", "")
}

func (d *Damage) Error() string { return datadir.Display(d.Path) + " is corrupt: " + d.Cause() }

// Unwrap returns ErrDamaged and the cause.
func (d *Damage) Unwrap() []error { return []error{ErrDamaged, d.Err} }

// Blame turns the error of reading a file into a *Damage. An error that says nothing about
// the file's content, such as a wrong owner or too many open files, is returned as it is.
func Blame(path string, err error) error {
	errno, isErrno := errors.AsType[syscall.Errno](err)
	if err == nil || isErrno && !errors.Is(err, fs.ErrNotExist) && errno != syscall.EIO && errno != syscall.EBADMSG {
		return err
	}
	if known, ok := errors.AsType[*Damage](err); ok {
		return known
	}
	return &Damage{Path: path, Err: err}
}

// collect adds err to found if it is a *Damage, and else returns it.
func collect(found *[]*Damage, err error) error {
	if d, ok := errors.AsType[*Damage](err); ok {
		*found = append(*found, d)
		return nil
	}
	return err
}

// OnDisk reports whether the log and the snapshots are files with checksums, and not stores
// that the caller brought. Scrub and the repairs need that.
func (s *Files) OnDisk() bool { return s.file != nil && s.dir != nil }

// Suspect holds one value after a read or write has met what may be damage. Scrub tells.
func (s *Files) Suspect() <-chan struct{} { return s.suspect }

func (s *Files) raiseSuspicion() {
	select {
	case s.suspect <- struct{}{}:
	default: // one is waiting already
	}
}

// Scrub reads and verifies all files, beside their normal use.
func (s *Files) Scrub(ctx context.Context) (found []*Damage, err error) {
	if err := collect(&found, Blame(s.file.path, s.file.scrub(ctx))); err != nil {
		return nil, err
	}
	latest, _ := s.Snapshots.Latest()
	sound, bad, err := s.dir.scrub(nil)
	if err == nil && len(bad) == 0 && latest > 0 && (len(sound) == 0 || sound[0].Index < latest) {
		bad = []*Damage{{Path: s.dir.path, Err: fmt.Errorf("the snapshot of entry %d is missing", latest)}}
	}
	return append(found, bad...), err
}

// MarkCommitted records that the entries up to the index are committed, see keyCommitted.
func (s *Files) MarkCommitted(index uint64) error {
	if have, err := s.file.GetUint64([]byte(keyCommitted)); index == 0 || err == nil && have >= index {
		return nil
	}
	return s.file.SetUint64([]byte(keyCommitted), index)
}

// End returns the last entry of the log or the snapshot, and the index of MarkCommitted. The files must be OnDisk.
func (s *Files) End() (last, committed uint64) {
	committed, _ = s.file.GetUint64([]byte(keyCommitted)) // it may be missing; Open has verified all values
	_, last = s.file.bounds()
	snapshot, _ := s.Snapshots.Latest()
	return max(last, snapshot), committed
}

// checkEnd returns ErrDamaged if an entry that was committed is neither in the log nor in a snapshot.
func (s *Files) checkEnd(known uint64) error {
	if last, committed := s.End(); last < max(committed, known) {
		return errEndsEarly(last, max(committed, known))
	}
	return nil
}

func errEndsEarly(last, committed uint64) error {
	return damaged("it ends with entry %d, but entry %d was committed", last, committed)
}

func (f *logFile) scrub(ctx context.Context) error {
	if err := f.refreshCache(ctx); err != nil {
		return err
	}
	if err := f.scrubVotes(); err != nil {
		return err
	}
	defer f.release()
	first, last := f.bounds()
	for index, read := first, 0; index <= last && ctx.Err() == nil; index++ {
		var entry raft.Log
		if err := f.GetLog(index, &entry); errors.Is(err, ErrDamaged) {
			return err
		}
		if read += len(entry.Data); read > residentBytes {
			f.release()
			read = 0
		}
	}
	return nil
}

// scrubVotes checks all but the entries: the file's identity, its meta pages and its values.
func (f *logFile) scrubVotes() (err error) {
	f.writes.Lock()
	defer f.writes.Unlock()
	f.mu.Lock()
	known, values := f.damage, maps.Clone(f.values)
	f.mu.Unlock()
	if known != nil {
		return known
	}
	file, err := os.Open(f.path)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	info, err := file.Stat()
	if err != nil {
		return err
	}
	b := f.store.Load()
	if !os.SameFile(info, b.info) {
		return damaged("another file has replaced it")
	}
	if _, err := (&boltFile{r: file}).begin(info.Size()); err != nil {
		return err
	}
	return b.call(func(db *raftboltdb.BoltStore) error {
		for key, want := range values {
			if have, err := db.Get([]byte(key)); len(want) > 0 && (err != nil || !bytes.Equal(have, want)) {
				return damaged("value %q has changed", key)
			}
		}
		return nil
	})
}

// RewriteLog replaces the log file by a new one, with the votes from memory and the entries
// that follow the last unreadable one. It returns ErrDamaged, and changes nothing, unless
// the latest snapshot covers all that would be lost.
func (s *Files) RewriteLog() error {
	f := s.file
	f.writes.Lock()
	defer f.writes.Unlock()
	read := func(index uint64) (*raft.Log, error) {
		entry := new(raft.Log)
		if s.cache.lookup(index, entry) {
			return entry, nil
		}
		return entry, f.read(index, entry)
	}
	oldFirst, last := f.bounds()
	snapshot, _ := s.Snapshots.Latest()
	first := last + 1
	for ; first > max(oldFirst, 1); first-- {
		if _, err := read(first - 1); err != nil && first-1 > snapshot {
			return err
		} else if err != nil {
			break
		}
	}
	f.mu.Lock()
	values := maps.Clone(f.values)
	f.mu.Unlock()
	fresh, err := writeLog(f.path, values, first, last, read)
	if fresh == nil {
		return err
	}
	s.bounded.forget(first - 1)
	old := f.store.Swap(fresh)
	f.mu.Lock()
	if f.first, f.damage = first, nil; first > last {
		f.first, f.last = 0, 0
	}
	last = f.last
	f.mu.Unlock()
	f.markWritten(last)
	return errors.Join(err, old.close())
}

// writeLog writes a new log file and renames it to path. Once that has happened it returns
// the open file, also with an error.
func writeLog(path string, values map[string][]byte, first, last uint64, read func(uint64) (*raft.Log, error)) (*boltStore, error) {
	fresh := path + rewriteSuffix
	if err := os.RemoveAll(fresh); err != nil {
		return nil, Explain("remove", fresh, err)
	}
	b, _, err := openBolt(fresh)
	if err != nil {
		return nil, errors.Join(Explain("create", fresh, err), os.RemoveAll(fresh))
	}
	if err = fillLog(b.db, values, first, last, read); err == nil {
		err = os.Rename(fresh, path)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("write %s: %w", fresh, err), b.close(), os.Remove(fresh))
	}
	return b, syncDir(filepath.Dir(path))
}

func fillLog(db *raftboltdb.BoltStore, values map[string][]byte, first, last uint64, read func(uint64) (*raft.Log, error)) error {
	for key, stored := range values {
		if err := db.Set([]byte(key), stored); err != nil {
			return err
		}
	}
	var batch []*raft.Log
	var size uint64
	for index := first; index <= last; index++ {
		entry, err := read(index)
		if err != nil {
			return err
		}
		batch, size = append(batch, entry), size+entrySize(entry)
		if size >= compactTx || index == last {
			if err := db.StoreLogs(withTrailers(batch)); err != nil {
				return err
			}
			batch, size = nil, 0
		}
	}
	return nil
}

// DropSnapshots removes the damaged snapshots. It returns ErrDamaged, and changes nothing,
// unless a sound one is as new as the latest.
func (s *Files) DropSnapshots() error {
	latest, _ := s.Snapshots.Latest()
	sound, bad, err := s.dir.scrub(nil)
	if err != nil {
		return err
	}
	if latest > 0 && (len(sound) == 0 || sound[0].Index < latest) {
		return &Damage{Path: s.dir.path, Err: fmt.Errorf("no sound snapshot has entry %d", latest)}
	}
	return s.dir.remove(bad)
}

func syncDir(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return Explain("open", path, err)
	}
	return errors.Join(dir.Sync(), dir.Close())
}
