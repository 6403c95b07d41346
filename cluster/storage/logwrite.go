package storage

import (
	"bytes"
	"fmt"
	"maps"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
	bolterrors "go.etcd.io/bbolt/errors"
)

// CatchUpBatchBytes is the size of the batches for a follower that lags. Each batch that is too large
// for the journal takes five syncs, so few large ones cost least.
const CatchUpBatchBytes = 8 << 20

// StoreLog stores an entry.
func (f *logFile) StoreLog(entry *raft.Log) error { return f.StoreLogs([]*raft.Log{entry}) }

// StoreLogs appends entries. If the log has the first one's index already, its end is deleted from there.
// Their data must not be changed afterwards.
func (f *logFile) StoreLogs(entries []*raft.Log) error {
	if len(entries) == 0 {
		return nil
	}
	c := &change{summary: summary{Kind: appendEntries, From: entries[0].Index}, entries: withTrailers(entries)}
	for i, e := range c.entries {
		if e.Index != c.From+uint64(i) {
			return fmt.Errorf("entry %d follows entry %d", e.Index, c.To)
		}
		c.To = e.Index
		copy(c.Trailer[:], e.Extensions[len(e.Extensions)-sumSize:])
	}
	f.writes.Lock()
	defer f.writes.Unlock()
	if last := f.state.last; last != 0 && c.From <= last {
		if err := f.write(&change{summary: summary{Kind: deleteEntries, From: c.From, To: last}}); err != nil {
			return err
		}
	}
	return f.write(c)
}

// DeleteRange deletes the beginning or the end of the log.
func (f *logFile) DeleteRange(from, to uint64) error {
	f.writes.Lock()
	defer f.writes.Unlock()
	if from > to {
		return nil
	}
	return f.write(&change{summary: summary{Kind: deleteEntries, From: from, To: to}})
}

// Set stores a value. Only the vote gets a checksum: earlier builds compare the other values whole.
func (f *logFile) Set(key, value []byte) error {
	stored := bytes.Clone(value)
	if string(key) == keyCandidate {
		stored = withTrailer(keyCandidate, value)
	}
	f.writes.Lock()
	defer f.writes.Unlock()
	return f.set(map[string][]byte{string(key): stored})
}

// SetUint64 stores a number.
func (f *logFile) SetUint64(key []byte, value uint64) error {
	f.writes.Lock()
	defer f.writes.Unlock()
	return f.set(map[string][]byte{string(key): withTrailer(string(key), number(value))})
}

// set stores values in one record. The caller holds writes.
func (f *logFile) set(values map[string][]byte) error {
	term := max(f.state.number(KeyTerm), storedNumber(values, KeyTerm))
	return f.write(&change{summary: summary{Kind: setValues, Term: term}, values: values})
}

// write makes a change durable, and then visible. The caller holds writes.
func (f *logFile) write(c *change) error {
	if f.closed {
		return bolterrors.ErrDatabaseNotOpen
	}
	if err := f.state.check(c.summary); err != nil {
		return err
	}
	if c.Kind == deleteEntries {
		f.refusal = refusal{} // it makes space
	}
	if !f.inUse {
		if err := f.tryJournal(); err != nil {
			return err
		}
	}
	if !f.inUse {
		return f.writeDirectly(c)
	}
	var err error
	if blocks := blocksFor(c.bodySize()); blocks > f.journal.blocks/2 {
		err = f.writeAround(c)
	} else if err = f.makeRoom(c.Kind, blocks); err == nil {
		err = f.appendRecord(c)
	}
	if err != nil {
		return err
	}
	switch {
	case !f.written:
		// From now on bbolt knows that a journal from before this start is too old.
		f.written = true
		f.boltWrites.Lock()
		defer f.boltWrites.Unlock()
		f.tryCheckpoint()
	case f.checkpointDue():
		f.startCheckpoint()
	}
	return nil
}

func (f *logFile) usedBlocks() uint64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.state.end.Block - f.state.base.Block
}

// hasRoom reports whether the journal takes a record now. If bbolt's disk is full, the ring must last:
// it then takes only small records, and keeps its last part for votes and deletions.
func (f *logFile) hasRoom(kind changeKind, blocks uint64) bool {
	if blocks > 1 && f.boltFailing.Load() {
		return false
	}
	limit := f.journal.blocks
	if kind == appendEntries {
		limit -= limit / 16
	}
	return f.usedBlocks()+blocks <= limit
}

// makeRoom waits for a checkpoint if the record needs one. After an error, nothing of the record was written.
func (f *logFile) makeRoom(kind changeKind, blocks uint64) error {
	if f.hasRoom(kind, blocks) {
		return nil
	}
	f.boltWrites.Lock()
	defer f.boltWrites.Unlock()
	if f.hasRoom(kind, blocks) {
		return nil
	}
	return f.attemptBolt(kind, f.checkpoint)
}

// appendRecord is the one sync of a write.
func (f *logFile) appendRecord(c *change) error {
	defer raiseIOPriority()()
	end, err := f.journal.append(f.state.end, c)
	if err != nil {
		return err
	}
	// The record is durable, so an error must not fail the write. The mark before still holds.
	if err := f.journal.mark(end, 0, 0); err != nil {
		f.suspect()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	f.state.apply(c, end)
	return nil
}

// writeAround gives bbolt a change that is too large for the journal, after a checkpoint. A record without
// the data follows: entries count only from then on, and it overwrites a record whose write has failed.
func (f *logFile) writeAround(c *change) error {
	f.boltWrites.Lock() // until the end, because a checkpoint would delete entries beyond the log's bounds
	defer f.boltWrites.Unlock()
	err := f.attemptBolt(c.Kind, func() error {
		if err := f.checkpoint(); err != nil {
			return err
		}
		return f.updateBolt(func(db *raftboltdb.BoltStore) error { return store(db, c.entries, c.values, nil) })
	})
	if err == nil {
		small := &change{summary: c.summary}
		if c.Kind == appendEntries {
			small.Kind = adoptEntries
		}
		err = f.appendRecord(small)
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if err != nil {
		f.state.doubt(c.values)
		return err
	}
	maps.Copy(f.state.values, c.values)
	return nil
}
