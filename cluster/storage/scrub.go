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
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	bolterrors "go.etcd.io/bbolt/errors"

	"github.com/shepherd-project/shepherd/api/base/datadir"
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
	refresh := f.refreshDue()
	if refresh {
		dropCache(f.journalPath)
		if err := f.refreshCache(ctx); err != nil {
			return err
		}
	}
	if err := f.scrubVotes(); err != nil {
		return err
	}
	if err := f.scrubJournal(refresh); err != nil {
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
	f.boltWrites.Lock()
	defer f.boltWrites.Unlock()
	f.mu.Lock()
	known, values := f.damage, f.valuesInBoltLocked()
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

// valuesInBoltLocked returns the values that bbolt must have. The caller holds boltWrites too.
func (f *logFile) valuesInBoltLocked() map[string][]byte {
	values := maps.Clone(f.state.values)
	id := string(keyServerID)
	switch {
	case f.boltFailing.Load():
		delete(values, id) // the failed transaction may have changed its suffix
	case f.inUse:
		values[id] = boltValue(id, values[id])
		values[keyCheckpoint] = f.state.base.encode()
	}
	for key := range f.state.changed {
		delete(values, key)
	}
	return values
}

// scrubJournal verifies the records that bbolt lacks. With empty it then moves them there, so that
// the journal of a quiet server does not keep them for days.
func (f *logFile) scrubJournal(empty bool) error {
	f.boltWrites.Lock() // no record is overwritten meanwhile
	err := f.verifyJournal()
	if err == nil && empty && f.inUse {
		f.tryCheckpoint()
	}
	f.boltWrites.Unlock()
	if err == nil {
		return nil
	}
	f.writes.Lock() // writes may have changed both marks while they were read
	defer f.writes.Unlock()
	f.boltWrites.Lock()
	defer f.boltWrites.Unlock()
	return f.note(Blame(f.journalPath, f.verifyJournal()))
}

func (f *logFile) verifyJournal() (err error) {
	if !f.inUse {
		return nil
	}
	file, err := os.Open(f.journalPath)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, file.Close()) }()
	info, err := file.Stat()
	if err != nil {
		return err
	}
	if !os.SameFile(info, f.journal.info) {
		return damaged("another file has replaced it")
	}
	f.mu.Lock()
	from, to := f.state.base.position, f.state.end
	f.mu.Unlock()
	j, err := readMarks(file, info.Size(), to.Journal)
	switch {
	case err != nil:
		return err
	case !j.marked:
		return errNoMarks
	case j.wrongSize != nil:
		return j.wrongSize
	}
	return j.verify(from, to)
}

// RewriteLog replaces the log file and the journal by new ones, with the votes from memory and the
// entries that follow the last unreadable one. It returns ErrDamaged, and changes nothing, unless
// the latest snapshot covers all that would be lost.
func (s *Files) RewriteLog() error {
	f := s.file
	f.writes.Lock()
	defer f.writes.Unlock()
	if err := s.rewriteBolt(); err != nil {
		return err
	}
	return f.tryJournal()
}

// rewriteBolt writes a file that is whole without a journal. The caller holds writes.
func (s *Files) rewriteBolt() error {
	f := s.file
	f.boltWrites.Lock()
	defer f.boltWrites.Unlock()
	if f.closed {
		return bolterrors.ErrDatabaseNotOpen
	}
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
	fresh, err := writeLog(f.path, f.state.values, first, last, read)
	if fresh == nil {
		return err
	}
	s.bounded.forget(first - 1)
	old := f.store.Swap(fresh)
	f.boltFailing.Store(false)
	f.nextJournalAt = time.Time{} // tryJournal syncs the new file's name, if that has failed here
	if first > last {
		first, last = 0, 0
	}
	f.mu.Lock()
	f.state.base, f.state.end = checkpoint{}, position{}
	f.state.first, f.state.last, f.damage = first, last, nil
	clear(f.state.entries)
	clear(f.state.changed)
	f.mu.Unlock()
	return errors.Join(err, f.closeJournalLocked(), old.close())
}

// writeLog writes a new log file and renames it to path. Once that has happened it returns
// the open file, also with an error.
func writeLog(path string, values map[string][]byte, first, last uint64, read func(uint64) (*raft.Log, error)) (*boltStore, error) {
	fresh := path + rewriteSuffix
	if err := os.RemoveAll(fresh); err != nil {
		return nil, Explain("remove", fresh, err)
	}
	b, err := openBolt(fresh, nil)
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
	if err := storeValues(db, values, nil); err != nil {
		return err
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
