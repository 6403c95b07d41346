package storage

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
)

// A new journal needs 4 MiB, and a server must also start on a full disk. It then writes to bbolt directly, with two syncs
// for each change. The file stays whole by itself, as after a clean stop, and bbolt uses its free pages.

// journalRetryInterval is the time between two attempts to create a journal. Each one fills the disk for a moment.
const journalRetryInterval = time.Minute

func lacksSpace(err error) bool {
	return errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
}

// tryJournal begins the journal, unless the disk has no space for one. The caller holds writes.
func (f *logFile) tryJournal() error {
	if f.journal == nil && time.Now().Before(f.nextJournalAt) {
		return nil
	}
	err := f.beginJournal()
	if !lacksSpace(err) || f.journal != nil { // once there is a journal, bbolt's file may say that it needs that
		return err
	}
	// This covers the rename of a new LogFile. The one before may need the journal.
	if err := syncDir(filepath.Dir(f.path)); err != nil {
		return err
	}
	if err := os.RemoveAll(f.journalPath); err != nil { // its beginning has taken the last free blocks
		return Explain("remove", f.journalPath, err)
	}
	if f.nextJournalAt.IsZero() {
		f.logger.Warn(fmt.Sprintf("the disk has no space for %s, so writes are slower and will soon fail; free some space", JournalFile), "error", err)
	}
	f.nextJournalAt = time.Now().Add(journalRetryInterval)
	return nil
}

// writeDirectly makes a change durable in one transaction. Those before it only undo what a failed one may have left,
// so a crash between them leaves the log as it was acknowledged.
// The caller holds writes.
func (f *logFile) writeDirectly(c *change) error {
	f.boltWrites.Lock()
	defer f.boltWrites.Unlock()
	values, absent := f.state.changedValues()
	err := f.updateBolt(func(db *raftboltdb.BoltStore) error {
		if err := trim(db, f.state.first, f.state.last); err != nil {
			return err
		}
		if err := storeValues(db, values, absent); err != nil {
			return err
		}
		if c.Kind == deleteEntries {
			return db.DeleteRange(c.From, c.To)
		}
		return store(db, c.entries, c.values, nil)
	})
	applies := err == nil || (c.Kind == deleteEntries && f.boltLacks(max(c.From, f.state.first)))
	f.mu.Lock()
	defer f.mu.Unlock()
	if applies {
		f.state.apply(&change{summary: c.summary, values: c.values}, f.state.end)
	}
	if err != nil {
		f.state.doubt(c.values)
		return err
	}
	clear(f.state.changed)
	return nil
}

// boltLacks tells whether a failed deletion has taken effect. Nothing could bring those entries back.
func (f *logFile) boltLacks(index uint64) bool {
	err := f.store.Load().call(func(db *raftboltdb.BoltStore) error { return db.GetLog(index, new(raft.Log)) })
	return errors.Is(err, raft.ErrLogNotFound)
}
