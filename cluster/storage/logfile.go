package storage

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	"go.etcd.io/bbolt"
	bolterrors "go.etcd.io/bbolt/errors"

	"github.com/shepherd-project/shepherd/api/datadir"
)

// boltStore is one open bbolt file. Where a page was damaged after the file was opened,
// bbolt panics, or the kernel signals a fault in its mapping. That becomes an error here.
type boltStore struct {
	db   *raftboltdb.BoltStore
	file *os.File // that db has open
	lock *os.File // the same file, not mapped
	info os.FileInfo
	// broken is set after a panic. bbolt may still hold its locks then, so it is not called again.
	broken atomic.Bool
	// mapped is held by close, and by whoever relies on the address of bbolt's mapping.
	mapped sync.Mutex
}

// openBolt checks and opens a file. It returns the values of the stable store as they are stored.
func openBolt(path string) (_ *boltStore, values map[string][]byte, err error) {
	b, values := &boltStore{}, make(map[string][]byte)
	open := func(path string, flag int, mode os.FileMode) (*os.File, error) {
		f, err := openVisiting(path, flag, mode, func(bucket string, key, value []byte) {
			if bucket == confBucket {
				values[string(key)] = bytes.Clone(value)
			}
		})
		if err != nil {
			return nil, err
		}
		if b.info, err = f.Stat(); err != nil {
			return nil, errors.Join(err, f.Close())
		}
		b.file = f
		return f, nil
	}
	b.db, err = raftboltdb.New(raftboltdb.Options{
		Path:                    path,
		BoltOptions:             &bbolt.Options{Timeout: openTimeout, NoFreelistSync: true, FreelistType: bbolt.FreelistMapType, OpenFile: open},
		MsgpackUseNewTimeFormat: true,
	})
	if err != nil {
		return nil, nil, err
	}
	if err := b.moveLock(path); err != nil {
		return nil, nil, errors.Join(fmt.Errorf("lock: %w", err), b.db.Close())
	}
	return b, values, nil
}

// moveLock moves bbolt's lock to a descriptor that is not mapped. A mapping keeps its file's lock,
// and the memory of a killed server is freed after its exit. Its successor must not wait for that.
func (b *boltStore) moveLock(path string) (err error) {
	if b.lock, err = os.OpenFile(path, os.O_RDWR, 0); err != nil {
		return err
	}
	if err = unlock(b.file); err == nil {
		err = tryLock(b.lock)
	}
	if err != nil {
		return errors.Join(err, b.lock.Close())
	}
	return nil
}

func (b *boltStore) call(f func(*raftboltdb.BoltStore) error) (err error) {
	if b.broken.Load() {
		return damaged("a page is unreadable")
	}
	defer debug.SetPanicOnFault(debug.SetPanicOnFault(true))
	defer func() {
		if p := recover(); p != nil {
			b.broken.Store(true)
			err = damaged("a page is unreadable: %v", p)
		}
	}()
	return datadir.DisplayError(f(b.db))
}

// close leaves a broken file open.
func (b *boltStore) close() error {
	if b.broken.Load() {
		return nil
	}
	b.mapped.Lock()
	defer b.mapped.Unlock()
	err := b.call((*raftboltdb.BoltStore).Close)
	if lockErr := b.lock.Close(); !errors.Is(lockErr, os.ErrClosed) { // as in bbolt, a second close does nothing
		err = errors.Join(err, lockErr)
	}
	return err
}

// logFile is the log and the stable store in LogFile, with checksums. It keeps the votes and
// the log's bounds in memory too, so it notices what the file has lost, and can write it anew.
//
// Safe for concurrent use. Reads do not wait for writes.
type logFile struct {
	path     string
	verifier Verifier // may be nil
	suspect  func()   // called when damage is found
	store    atomic.Pointer[boltStore]

	writes sync.Mutex // held while the file and the fields below may differ

	mu          sync.Mutex
	values      map[string][]byte // as they are stored
	first, last uint64            // 0 for an empty log
	damage      error             // the first that was found in this file
	cachedAt    time.Time         // when the file was last read from the disk
}

func openLogFile(path string, v Verifier, suspect func()) (*logFile, error) {
	b, values, err := openBolt(path)
	if err != nil {
		return nil, err
	}
	f := &logFile{path: path, verifier: v, suspect: suspect, values: values, cachedAt: time.Now()}
	f.store.Store(b)
	err = b.call(func(db *raftboltdb.BoltStore) (err error) {
		if f.first, err = db.FirstIndex(); err == nil {
			f.last, err = db.LastIndex()
		}
		return err
	})
	for key, stored := range values {
		if _, bad := checkValue(key, stored); bad != nil && err == nil {
			err = damaged("%w", bad)
		}
	}
	if err != nil {
		return nil, errors.Join(err, b.close())
	}
	f.markWritten(f.last)
	return f, nil
}

// Close closes the file.
func (f *logFile) Close() error { return f.store.Load().close() }

// note remembers err if it is damage, and returns it.
func (f *logFile) note(err error) error {
	if errors.Is(err, ErrDamaged) {
		f.mu.Lock()
		if f.damage == nil {
			f.damage = err
		}
		f.mu.Unlock()
		f.suspect()
	}
	return err
}

func (f *logFile) bounds() (first, last uint64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.first, f.last
}

// FirstIndex is that of the first entry, 0 if there is none.
func (f *logFile) FirstIndex() (uint64, error) {
	first, _ := f.bounds()
	return first, nil
}

// LastIndex is that of the last entry, 0 if there is none.
func (f *logFile) LastIndex() (uint64, error) {
	_, last := f.bounds()
	return last, nil
}

// GetLog reads and verifies an entry.
func (f *logFile) GetLog(index uint64, entry *raft.Log) error {
	err := f.read(index, entry)
	if err == nil || !errors.Is(err, ErrDamaged) && !errors.Is(err, bolterrors.ErrDatabaseNotOpen) {
		return err
	}
	f.writes.Lock() // a write may just be deleting the entry, or replacing the file
	defer f.writes.Unlock()
	return f.note(f.read(index, entry))
}

func (f *logFile) read(index uint64, entry *raft.Log) error {
	if first, last := f.bounds(); index < first || index > last || last == 0 {
		return raft.ErrLogNotFound
	}
	*entry = raft.Log{}
	err := f.store.Load().call(func(db *raftboltdb.BoltStore) error { return db.GetLog(index, entry) })
	if err == nil {
		err = checkEntry(index, entry, f.verifier)
	}
	if err == nil || errors.Is(err, ErrDamaged) || errors.Is(err, bolterrors.ErrDatabaseNotOpen) {
		return err
	}
	return damaged("entry %d: %w", index, err)
}

// write runs a transaction, and then done, which records it in memory.
func (f *logFile) write(tx func(*raftboltdb.BoltStore) error, done func()) error {
	f.writes.Lock()
	defer f.writes.Unlock()
	defer raiseIOPriority()()
	if err := f.store.Load().call(tx); err != nil {
		return f.note(err)
	}
	f.mu.Lock()
	done()
	last := f.last
	f.mu.Unlock()
	f.markWritten(last)
	return nil
}

// markWritten sets the end mark after a transaction. That is committed, so an error here must not
// fail it. The mark before still holds, and a scrub or the next transaction finds what is wrong.
func (f *logFile) markWritten(last uint64) {
	if err := markEnd(f.store.Load().file, last); err != nil {
		f.suspect()
	}
}

// StoreLog stores an entry.
func (f *logFile) StoreLog(entry *raft.Log) error { return f.StoreLogs([]*raft.Log{entry}) }

// StoreLogs stores entries.
func (f *logFile) StoreLogs(entries []*raft.Log) error {
	stored := withTrailers(entries)
	return f.write(func(db *raftboltdb.BoltStore) error { return db.StoreLogs(stored) }, func() {
		for _, e := range entries {
			if f.last == 0 || e.Index < f.first {
				f.first = e.Index
			}
			f.last = max(f.last, e.Index)
		}
	})
}

// DeleteRange deletes the beginning or the end of the log.
func (f *logFile) DeleteRange(from, to uint64) error {
	remove := func(db *raftboltdb.BoltStore) error {
		if first, last := f.bounds(); to >= last && from <= last {
			remains := from - 1
			if from <= first {
				remains = 0
			}
			if err := markEnd(f.store.Load().file, remains); err != nil { // a power cut may leave only this mark
				return err
			}
		}
		return db.DeleteRange(from, to)
	}
	return f.write(remove, func() {
		switch {
		case from <= f.first && to >= f.last:
			f.first, f.last = 0, 0
		case from <= f.first:
			f.first = max(f.first, to+1)
		case to >= f.last:
			f.last = min(f.last, from-1)
		}
	})
}

// Set stores a value. Only the vote gets a checksum: earlier builds compare the other values whole.
func (f *logFile) Set(key, value []byte) error {
	if string(key) == keyCandidate {
		return f.set(key, withTrailer(keyCandidate, value))
	}
	return f.set(key, bytes.Clone(value))
}

// SetUint64 stores a number.
func (f *logFile) SetUint64(key []byte, value uint64) error {
	return f.set(key, withTrailer(string(key), number(value)))
}

func (f *logFile) set(key, stored []byte) error {
	return f.write(func(db *raftboltdb.BoltStore) error { return db.Set(key, stored) }, func() { f.values[string(key)] = stored })
}

// Get returns a value from memory.
func (f *logFile) Get(key []byte) ([]byte, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	stored, ok := f.values[string(key)]
	if !ok {
		return nil, raftboltdb.ErrKeyNotFound
	}
	return checkValue(string(key), bytes.Clone(stored))
}

// GetUint64 returns a number from memory.
func (f *logFile) GetUint64(key []byte) (uint64, error) {
	value, err := f.Get(key)
	if err != nil {
		return 0, err
	}
	if len(value) != 8 {
		return 0, damaged("value %q has %d bytes", key, len(value))
	}
	return binary.BigEndian.Uint64(value), nil
}
