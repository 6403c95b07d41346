package storage

import (
	"sync/atomic"

	"github.com/hashicorp/raft"
)

// replacedLog handles a leader's snapshot that ends before this log does, as the uncommitted
// tail of a former leader may. Raft deletes the whole log then, but keeps its last index. It
// would fail to read the entries that it compares new ones with, and reject them forever.
//
// So until the next append the deleted tail reads as entries of term 0. Raft finds a conflict at
// the first one, and truncates. The transport sees to it that Raft commits none of them, and
// installs no snapshot that the log continues.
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
	if snapshot, _ := l.snapshots.Latest(); index <= snapshot {
		return raft.ErrLogNotFound
	}
	*entry = raft.Log{Index: index, Type: raft.LogNoop}
	return nil
}

// DeleteRange deletes entries. Only an installed snapshot deletes some on both sides of its end.
func (l *replacedLog) DeleteRange(from, to uint64) error {
	if snapshot, _ := l.snapshots.Latest(); snapshot > 0 && from <= snapshot && snapshot < to {
		l.tailEnd.Store(to)
	}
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
