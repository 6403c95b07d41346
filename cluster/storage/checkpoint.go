package storage

import (
	"cmp"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"maps"
	"slices"
	"syscall"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
)

const (
	// keyCheckpoint holds the last checkpoint. The stable store does not return it.
	keyCheckpoint     = "ShepherdJournal"
	checkpointVersion = 1
	// inUseSuffix follows the server's ID in bbolt from the first write until a clean stop. A release without
	// a journal then takes the file for another server's, and prints this. Any other sign it would ignore, or
	// repair: it would go on under its ID without the journal's entries and votes. The text is part of the format.
	inUseSuffix = " (a newer release has not stopped cleanly, and its last writes are in " + JournalFile +
		": run that release's 'shepherd compact' on this data directory before going back)"
)

// checkpoint says which journal a LogFile has, how much of it the file has got, and what the log's bounds were there.
type checkpoint struct {
	position
	First, Last uint64
}

// storedCheckpoint is the format of a checkpoint.
type storedCheckpoint struct {
	Version     uint32
	Position    position
	First, Last uint64
}

func (c checkpoint) encode() []byte {
	return withTrailer(keyCheckpoint, encodeFixed(&storedCheckpoint{checkpointVersion, c.position, c.First, c.Last}))
}

func decodeCheckpoint(stored []byte) (checkpoint, error) {
	value, err := checkValue(keyCheckpoint, stored)
	if err != nil || len(value) == len(stored) {
		return checkpoint{}, damaged("value %q: %w", keyCheckpoint, errChecksum)
	}
	var c storedCheckpoint
	if _, err := binary.Decode(value, binary.BigEndian, &c); err != nil || c.Version != checkpointVersion {
		return checkpoint{}, errNewerJournal
	}
	return checkpoint{c.Position, c.First, c.Last}, nil
}

var errNewerJournal = errors.New("a newer release has written it, with a journal that this one cannot read; start that release")

// boltValue returns a value as bbolt has it while the journal is in use.
func boltValue(key string, value []byte) []byte {
	if key == string(keyServerID) {
		return slices.Concat(value, []byte(inUseSuffix))
	}
	return value
}

// beginJournal precedes the first write to a file that was whole by itself. Until its last step the file stays so.
// The caller holds writes.
func (f *logFile) beginJournal() error {
	f.boltWrites.Lock()
	defer f.boltWrites.Unlock()
	if f.journal == nil {
		start := position{Journal: f.state.base.Journal, Sequence: f.state.base.Sequence}
		if start.Journal == (journalID{}) {
			rand.Read(start.Journal[:])
		}
		j, err := createJournal(f.journalPath, start, f.newRingBlocks)
		if err != nil {
			return Explain("write", f.journalPath, err)
		}
		if j.copiesOnWrite != nil {
			f.logger.Warn("Btrfs refuses `chattr +C` for "+JournalFile+", so no write will succeed on a full disk; keep some space free", "error", j.copiesOnWrite)
		}
		f.journal = j
		f.mu.Lock()
		f.state.end = start
		f.mu.Unlock()
	}
	if err := f.checkpoint(); err != nil {
		return err
	}
	if err := f.storeID(boltValue(string(keyServerID), f.state.values[string(keyServerID)])); err != nil {
		return err
	}
	f.inUse = true
	return nil
}

// endJournal makes bbolt's file whole by itself. The caller holds writes and boltWrites.
func (f *logFile) endJournal() error {
	if err := f.checkpoint(); err != nil {
		return err
	}
	if err := f.storeID(f.state.values[string(keyServerID)]); err != nil {
		return err
	}
	meta, err := (&boltFile{r: f.store.Load().file}).metas()
	if err != nil {
		return err
	}
	return f.journal.mark(f.state.end, meta.txid, f.state.last)
}

// storeID replaces the server's ID in bbolt. The caller holds boltWrites.
func (f *logFile) storeID(id []byte) error {
	return f.updateBolt(func(db *raftboltdb.BoltStore) error { return db.Set(keyServerID, id) })
}

// checkpointDue reports whether the ring is half full. After a failed transaction bbolt walks its whole file.
// So while checkpoints fail, the next one is due only after a further sixteenth of the ring. The caller holds writes.
func (f *logFile) checkpointDue() bool {
	tooSoon := f.boltFailing.Load() && f.state.end.Block < f.startedAt+f.journal.blocks/16
	return !tooSoon && f.usedBlocks() >= f.journal.blocks/2
}

// startCheckpoint runs a checkpoint in the background, unless one is running. The caller holds writes.
func (f *logFile) startCheckpoint() {
	if !f.boltWrites.TryLock() {
		return // the next write tries again
	}
	f.startedAt = f.state.end.Block
	f.spawn(func() {
		defer f.boltWrites.Unlock()
		f.tryCheckpoint()
	})
}

// tryCheckpoint is a checkpoint on which nothing depends yet. If it keeps failing, writes get its error.
// The caller holds boltWrites.
func (f *logFile) tryCheckpoint() {
	failedBefore := f.boltFailing.Load()
	err := f.checkpoint()
	if err == nil || failedBefore {
		return
	}
	level := hclog.Warn
	if errors.Is(err, syscall.ENOSPC) {
		level = hclog.Debug // a full disk has a finding of its own, and the first write that it refuses is logged
	}
	f.logger.Log(level, "cannot move writes from "+JournalFile+" to "+LogFile+"; writes will fail when the journal is full", "error", err)
}

// checkpoint gives bbolt all that the journal has so far, and then frees those records. Writes go on meanwhile.
// The caller holds boltWrites.
//
// Each step is a transaction of its own. The last one moves the start of a replay, and until then none counts.
// Deletions come first: they make space, and bbolt never holds entries that Raft could not have had together.
func (f *logFile) checkpoint() error {
	f.mu.Lock()
	next := checkpoint{f.state.end, f.state.first, f.state.last}
	entries := slices.Collect(maps.Values(f.state.entries))
	values, absent := f.state.changedValues()
	upToDate := next == f.state.base && len(f.state.changed) == 0 && !f.boltFailing.Load()
	f.mu.Unlock()
	slices.SortFunc(entries, func(a, b *raft.Log) int { return cmp.Compare(a.Index, b.Index) })
	for key, value := range values {
		values[key] = boltValue(key, value)
	}
	values[keyCheckpoint] = next.encode()

	err := f.updateBolt(func(db *raftboltdb.BoltStore) error {
		if err := trim(db, next.First, next.Last); err != nil || upToDate {
			return err
		}
		return store(db, entries, values, absent)
	})
	if err != nil {
		return err
	}

	f.mu.Lock()
	defer f.mu.Unlock()
	f.state.base = next
	for _, e := range entries {
		if f.state.entries[e.Index] == e { // or else it was replaced meanwhile
			delete(f.state.entries, e.Index)
		}
	}
	maps.DeleteFunc(f.state.changed, func(_ string, sequence uint64) bool { return sequence <= next.Sequence })
	return nil
}

// trim deletes bbolt's entries outside the bounds.
func trim(db *raftboltdb.BoltStore, first, last uint64) error {
	have, err := db.LastIndex()
	if err == nil && have > last {
		err = db.DeleteRange(last+1, have)
	}
	if err != nil {
		return err
	}
	have, err = db.FirstIndex()
	if err == nil && have != 0 && have < first {
		err = db.DeleteRange(have, first-1)
	}
	return err
}

// store writes the entries, and then the values.
func store(db *raftboltdb.BoltStore, entries []*raft.Log, values map[string][]byte, absent []string) error {
	if len(entries) > 0 {
		if err := db.StoreLogs(entries); err != nil {
			return err
		}
	}
	return storeValues(db, values, absent)
}

// updateBolt runs transactions. The caller holds boltWrites.
//
// After a failed sync of a meta page, bbolt builds on a transaction that the disk may lack, and would overwrite pages
// that the disk's own last one needs. An empty transaction writes nothing but a meta page, so one comes first then.
func (f *logFile) updateBolt(transactions func(*raftboltdb.BoltStore) error) error {
	defer raiseIOPriority()()
	err := f.store.Load().call(func(db *raftboltdb.BoltStore) error {
		if f.boltFailing.Load() {
			if err := db.DeleteRange(1, 0); err != nil {
				return err
			}
		}
		return transactions(db)
	})
	f.boltFailing.Store(err != nil)
	return f.note(err)
}
