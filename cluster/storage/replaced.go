package storage

import (
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// replacedLog handles a leader's snapshot that ends before this log does, as the uncommitted
// tail of a former leader may. Raft deletes the whole log then, but keeps its last index. It
// would fail to read the entries that it compares new ones with, and reject them forever.
//
// So until the next append the deleted tail reads as entries of term 0. Raft finds a conflict at
// the first one, and truncates. A tail that continues the snapshot is kept instead, because its
// entries may have been acknowledged.
//
// Safe for concurrent use.
type replacedLog struct {
	raft.LogStore
	snapshots *Snapshots
	tailEnd   atomic.Uint64 // the last index that Raft believes in, while that entry is deleted; else 0
}

// GetLog reads an entry, or stands in for one of the deleted tail.
func (l *replacedLog) GetLog(index uint64, entry *raft.Log) error {
	if end := l.tailEnd.Load(); end == 0 || index > end {
		return l.LogStore.GetLog(index, entry)
	}
	switch snapshot, term := l.snapshots.latestEntry(); {
	case index < snapshot:
		return raft.ErrLogNotFound
	case index == snapshot:
		*entry = raft.Log{Index: index, Term: term, Type: raft.LogNoop}
	default:
		*entry = raft.Log{Index: index, Type: raft.LogNoop}
	}
	return nil
}

// DeleteRange deletes entries, unless they are a tail that continues the latest snapshot.
func (l *replacedLog) DeleteRange(from, to uint64) error {
	index, term := l.snapshots.latestEntry()
	if index == 0 || from > index || to <= index {
		return l.LogStore.DeleteRange(from, to)
	}
	var own raft.Log
	switch err := l.LogStore.GetLog(index, &own); {
	case err == nil && own.Term == term:
		return nil
	case err != nil && !errors.Is(err, raft.ErrLogNotFound):
		return fmt.Errorf("compare the log with the snapshot: %w", err)
	}
	l.tailEnd.Store(to)
	return l.LogStore.DeleteRange(from, to)
}

// StoreLog appends an entry.
func (l *replacedLog) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

// StoreLogs appends entries. Raft corrects its last index after that.
func (l *replacedLog) StoreLogs(entries []*raft.Log) error {
	if err := l.LogStore.StoreLogs(entries); err != nil {
		return err
	}
	l.tailEnd.Store(0)
	return nil
}
