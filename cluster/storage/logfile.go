package storage

import (
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	bolterrors "go.etcd.io/bbolt/errors"
)

// logFile is the log and the stable store, with checksums. A write goes to JournalFile, and a checkpoint
// later moves it to LogFile. Memory has the votes, the log's bounds, and the entries that only the journal
// has. So it notices what the files have lost, and can write them anew.
//
// Safe for concurrent use. Reads do not wait for writes, and writes wait for a checkpoint only if the journal is full.
// The locks are taken in the order of their fields.
type logFile struct {
	path, journalPath string
	verifier          Verifier // may be nil
	suspect           func()   // called when damage is found
	logger            hclog.Logger
	newRingBlocks     uint64       // the size of a journal that it creates
	spawn             func(func()) // starts a goroutine
	now               func() time.Time
	mended            []*Damage // by the start
	store             atomic.Pointer[boltStore]
	boltFailing       atomic.Bool // the last write to bbolt has failed

	// writes is held during a write. Its holder may read the state's end, bounds and values without mu.
	writes        sync.Mutex
	written       bool      // a write has succeeded since the journal was opened
	startedAt     uint64    // the end of the ring when the last checkpoint in the background began
	nextJournalAt time.Time // when to try again to create a journal for which there was no space
	refusal       refusal   // of the last append that has waited for bbolt

	// boltWrites is held while bbolt is written. The fields change only under both locks.
	boltWrites sync.Mutex
	journal    *journal // nil until the first write, after a clean stop
	inUse      bool     // bbolt's file says that it needs the journal
	closed     bool

	mu       sync.Mutex
	state    logState
	damage   error     // the first that was found in these files
	cachedAt time.Time // when they were last read from the disk
}

// openLogFile opens the LogFile at the path, and replays its journal into memory.
func openLogFile(path string, v Verifier, suspect func(), logger hclog.Logger) (*logFile, error) {
	source := journalBeside(path)
	var stored *storedLog
	b, err := openBolt(path, func(walked *boltFile) (err error) {
		if stored, err = replay(walked, source); err != nil {
			return err
		}
		for key, value := range stored.values {
			if _, err := checkValue(key, value); err != nil {
				return damaged("%w", err)
			}
		}
		return stored.damage
	})
	if err != nil {
		return nil, err
	}
	f := &logFile{
		path: path, journalPath: source.path, verifier: v, suspect: suspect, logger: logger,
		newRingBlocks: ringBlocks, spawn: func(run func()) { go run() }, now: time.Now,
		mended: stored.mended, inUse: stored.inUse, state: stored.logState, cachedAt: time.Now(),
	}
	f.store.Store(b)
	if stored.inUse {
		if err := f.continueJournal(stored); err != nil {
			return nil, errors.Join(err, f.abandon())
		}
	}
	return f, nil
}

// continueJournal opens the journal after a crash.
func (f *logFile) continueJournal(stored *storedLog) (err error) {
	if f.journal, err = openJournal(f.journalPath, 0, stored.mark.RingBlocks); err != nil {
		return err
	}
	if !stored.marked {
		if err := f.secureLast(stored); err != nil {
			return err
		}
		f.writes.Lock()
		defer f.writes.Unlock()
		return f.set(mayBeOld()) // its mark follows its sync, so no later start finds a mark without it
	}
	for _, slot := range stored.badSlots { // the next write must not put the only sound mark at risk
		if err := f.journal.writeMark(slot, stored.end.Journal, &stored.mark); err != nil {
			return err
		}
	}
	if err := f.secureLast(stored); err != nil {
		return err
	}
	if stored.unsynced != nil {
		if err := f.journal.mark(stored.end, 0, 0); err != nil {
			return err
		}
	}
	if len(stored.mended) == 0 {
		return nil
	}
	// A checkpoint frees the records with corrected headers. Only a mark can then show that the journal has reached it.
	if err := syncData(f.journal.file); err != nil {
		return err
	}
	f.boltWrites.Lock()
	defer f.boltWrites.Unlock()
	f.tryCheckpoint()
	return nil
}

// secureLast makes the last record durable, if nothing proves its sync. From now on it counts as stored.
//
// After a power cut that record is often acknowledged, and another power cut could tear a second write of it.
// So it is written again only if the disk lacks it, which shows that its sync has failed.
func (f *logFile) secureLast(stored *storedLog) error {
	if stored.unsynced == nil {
		return nil
	}
	durable, err := f.journal.diskHas(stored.unsyncedBytes, stored.beforeUnsynced.Block)
	if err != nil || durable {
		return err
	}
	_, err = f.journal.append(stored.beforeUnsynced, stored.unsynced)
	return err
}

// Close empties the journal, and closes the files. If it cannot empty the journal, they are left as after a crash.
func (f *logFile) Close() (err error) {
	f.writes.Lock()
	defer f.writes.Unlock()
	f.boltWrites.Lock()
	defer f.boltWrites.Unlock()
	if f.inUse && !f.closed {
		if err = f.endJournal(); err != nil {
			err = fmt.Errorf("the last writes stay in %s until the next start: %w", JournalFile, err)
		}
	}
	return errors.Join(err, f.closeFilesLocked())
}

// abandon closes the files, and writes nothing.
func (f *logFile) abandon() error {
	f.writes.Lock()
	defer f.writes.Unlock()
	f.boltWrites.Lock()
	defer f.boltWrites.Unlock()
	return f.closeFilesLocked()
}

func (f *logFile) closeFilesLocked() error {
	f.closed = true
	return errors.Join(f.closeJournalLocked(), f.store.Load().close())
}

func (f *logFile) closeJournalLocked() error {
	j := f.journal
	f.journal, f.inUse, f.written = nil, false, false
	f.startedAt = 0
	if j == nil {
		return nil
	}
	return j.file.Close()
}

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
	return f.state.first, f.state.last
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

func (f *logFile) read(index uint64, entry *raft.Log) (err error) {
	f.mu.Lock()
	exists, journaled := f.state.has(index), f.state.entries[index]
	f.mu.Unlock()
	switch {
	case !exists:
		return raft.ErrLogNotFound
	case journaled != nil:
		*entry = *journaled
	default:
		*entry = raft.Log{}
		err = f.store.Load().call(func(db *raftboltdb.BoltStore) error { return db.GetLog(index, entry) })
	}
	if err == nil {
		err = checkEntry(index, entry, f.verifier)
	}
	if err == nil || errors.Is(err, ErrDamaged) || errors.Is(err, bolterrors.ErrDatabaseNotOpen) {
		return err
	}
	return damaged("entry %d: %w", index, err)
}

// Get returns a value from memory.
func (f *logFile) Get(key []byte) ([]byte, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	stored, ok := f.state.values[string(key)]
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
