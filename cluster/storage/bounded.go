package storage

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"sort"
	"sync"

	"github.com/hashicorp/raft"
)

const (
	// deletePiece is how many entries one call deletes: it holds the
	// log's only writer, for which new entries wait.
	deletePiece = 1024
	// entryOverhead is what an entry takes in the file beside its data, roughly,
	// in bytes.
	entryOverhead = 64
	// heldBytes bounds the entries that are kept for followers to which an older
	// snapshot is being sent, in bytes.
	heldBytes = 1 << 30
)

// boundedLog decides how many entries stay in the log after a snapshot has made them
// unnecessary. Followers that are a little behind still need them. Raft would count
// entries, but with group commit one entry can be a thousand times as large as another.
// So Raft is told to keep one entry, and this type keeps more, by number and by bytes. It
// also keeps what a follower needs next that is receiving an older snapshot
// (https://github.com/hashicorp/raft/issues/212).
//
// The log never has a gap: entries that a crash or an error has left before one are
// removed before anything is appended.
//
// Safe for concurrent use as a log is: one goroutine appends and truncates,
// another compacts.
type boundedLog struct {
	raft.LogStore
	keepEntries, keepBytes uint64 // behind a snapshot
	snapshotBytes          uint64 // after a snapshot, before the next one is due, unless the snapshots are large
	snapshots              *Snapshots
	due                    chan struct{} // capacity one: full when a snapshot is due
	// jitterSeed, unless it is 0, makes each snapshot due up to a quarter earlier. All servers have
	// the same log, and would otherwise keep all disks busy at once.
	jitterSeed uint64

	mu    sync.Mutex
	first uint64   // entry that ends[0] is about
	base  uint64   // bytes before that
	ends  []uint64 // bytes up to the end of each entry; empty for an empty log
}

// newBoundedLog measures a log, and removes from it what must not be there.
func newBoundedLog(log raft.LogStore, cfg *Config, s *Snapshots) (*boundedLog, error) {
	l := &boundedLog{LogStore: log, keepEntries: cfg.TrailingLogs, keepBytes: cfg.TrailingBytes, snapshotBytes: cfg.SnapshotBytes,
		snapshots: s, due: make(chan struct{}, 1)}
	first, err := log.FirstIndex()
	if err != nil {
		return nil, fmt.Errorf("find the first log entry: %w", err)
	}
	last, err := log.LastIndex()
	if err != nil {
		return nil, fmt.Errorf("find the last log entry: %w", err)
	}
	if last == 0 {
		return l, nil
	}
	snapshot, snapshotTerm := s.LatestEntry()
	if last < snapshot { // the end came between installing it and removing the log that it replaced
		return l, l.dropReplaced(l.delete, first, last)
	}
	var sizes []uint64 // the last one first
	var next raft.Log
	diverged := false
	for index := last; index >= max(first, 1); index-- {
		var entry raft.Log
		err := log.GetLog(index, &entry)
		if errors.Is(err, raft.ErrLogNotFound) && index <= snapshot {
			if err := l.dropReplaced(l.delete, first, index); err != nil {
				return nil, err
			}
			first = index + 1
			break
		}
		switch {
		case errors.Is(err, ErrDamaged):
			return nil, err
		case err != nil:
			return nil, damaged("entry %d of %d to %d: %w", index, first, last, err)
		case index < last && next.Term < entry.Term:
			return nil, damaged("entry %d: %w", next.Index, errTermOrder(next.Term, entry.Term))
		}
		if !diverged && s.supersedes(&entry) {
			if err := l.dropReplaced(l.delete, first, snapshot); err != nil {
				return nil, err
			}
			first, sizes = snapshot+1, sizes[:last-snapshot]
			break
		}
		sizes, next = append(sizes, entrySize(&entry)), entry
		diverged = diverged || index == snapshot && entry.Term != snapshotTerm
	}
	if diverged { // the same, with the longer log of a former leader
		return l, l.dropReplaced(l.deleteAll, first, last)
	}
	l.first = first
	for i := len(sizes) - 1; i >= 0; i-- {
		l.ends = append(l.ends, l.totalLocked()+sizes[i])
	}
	return l, nil
}

// dropReplaced deletes entries that the last snapshot has replaced, if that is sound. Otherwise they may be all that a
// recovery can keep.
func (l *boundedLog) dropReplaced(remove func(first, last uint64) error, first, last uint64) error {
	if err := l.snapshots.verifyLatest(); err != nil {
		return err
	}
	return remove(first, last)
}

func entrySize(l *raft.Log) uint64 { return uint64(len(l.Data)+len(l.Extensions)) + entryOverhead }

func (l *boundedLog) totalLocked() uint64 {
	if len(l.ends) == 0 {
		return l.base
	}
	return l.ends[len(l.ends)-1]
}

// beforeLocked is how many bytes end with the entry.
func (l *boundedLog) beforeLocked(index uint64) uint64 {
	switch {
	case index < l.first || len(l.ends) == 0:
		return l.base
	case index-l.first >= uint64(len(l.ends)):
		return l.totalLocked()
	}
	return l.ends[index-l.first]
}

// size is the size of all entries, in bytes.
func (l *boundedLog) size() uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.totalLocked() - l.base
}

// StoreLog appends an entry.
func (l *boundedLog) StoreLog(entry *raft.Log) error { return l.StoreLogs([]*raft.Log{entry}) }

// StoreLogs appends entries.
func (l *boundedLog) StoreLogs(entries []*raft.Log) error {
	if len(entries) == 0 {
		return nil
	}
	if first, last, ok := l.bounds(); ok && entries[0].Index > last+1 {
		// Raft goes on when it could not remove the log that a snapshot replaced.
		if err := l.DeleteRange(first, last); err != nil {
			return fmt.Errorf("remove the log before the snapshot: %w", err)
		}
	}
	if err := l.LogStore.StoreLogs(entries); err != nil {
		return err
	}
	l.mu.Lock()
	for _, e := range entries {
		if len(l.ends) == 0 {
			l.first = e.Index
		}
		l.cutLocked(e.Index)
		l.ends = append(l.ends, l.totalLocked()+entrySize(e))
	}
	l.mu.Unlock()
	if l.needsSnapshot() {
		select {
		case l.due <- struct{}{}:
		default:
		}
	}
	return nil
}

func (l *boundedLog) needsSnapshot() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	snapshot, size := l.snapshots.Latest()
	limit := max(l.snapshotBytes, 2*size)
	if l.jitterSeed != 0 {
		limit -= rand.NewPCG(l.jitterSeed, snapshot).Uint64() % (limit/4 + 1)
	}
	return l.totalLocked()-l.beforeLocked(snapshot) > limit
}

// cutLocked forgets the entries from index on.
func (l *boundedLog) cutLocked(index uint64) {
	if index < l.first {
		l.ends = nil
		return
	}
	l.ends = l.ends[:min(index-l.first, uint64(len(l.ends)))]
}

func (l *boundedLog) bounds() (first, last uint64, ok bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.first, l.first + uint64(len(l.ends)) - 1, len(l.ends) > 0
}

// joins reports whether the log leads from one snapshot to a later one.
func (l *boundedLog) joins(from, to *raft.SnapshotMeta) bool {
	first, last, ok := l.bounds()
	if !ok || first > from.Index+1 || last < to.Index {
		return false
	}
	var end raft.Log // of another term: of a log that the snapshot replaced
	return l.GetLog(to.Index, &end) == nil && end.Term == to.Term
}

// DeleteRange deletes entries: from the front as many as the bounds allow, the
// whole log, or its end.
func (l *boundedLog) DeleteRange(from, to uint64) error {
	first, last, ok := l.bounds()
	switch {
	case !ok || from > first:
		return l.truncate(from, to)
	case to < last:
		return l.delete(first, l.compactTo(to))
	}
	return l.deleteAll(first, last)
}

// deleteAll deletes the end first, so that what a crash leaves ends before the snapshot. Otherwise the
// tail of a former leader could remain, and would look like the snapshot's continuation.
func (l *boundedLog) deleteAll(first, last uint64) error {
	snapshot, _ := l.snapshots.Latest()
	if from := max(first, snapshot); from <= last {
		if err := l.truncate(from, last); err != nil {
			return fmt.Errorf("delete log entries %d to %d: %w", from, last, err)
		}
		last = from - 1
	}
	return l.delete(first, last)
}

// truncate deletes the end in one call: there would be a gap.
func (l *boundedLog) truncate(from, to uint64) error {
	if err := l.LogStore.DeleteRange(from, to); err != nil {
		return err
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	l.cutLocked(from)
	return nil
}

// compactTo returns the last entry to delete, where Raft would delete all up to the entry
// to. That one always stays, because Raft compares the next entry with it.
func (l *boundedLog) compactTo(to uint64) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	cut := max(l.withinLocked(to, l.keepBytes), to-min(to, l.keepEntries))
	if held, ok := l.snapshots.held(); ok {
		cut = min(cut, max(held-1, l.withinLocked(to, heldBytes))) // the next entry is sent with the snapshot's own before it
	}
	return min(cut, to-1)
}

// withinLocked returns the last entry that has to go if at most so many bytes may stay
// up to the entry to.
func (l *boundedLog) withinLocked(to, bytes uint64) uint64 {
	end := l.beforeLocked(to)
	after := sort.Search(len(l.ends), func(i int) bool { return l.ends[i]+bytes >= end })
	if l.base+bytes >= end {
		return l.first - 1
	}
	return l.first + uint64(after)
}

// delete deletes from the front in pieces. After each the log has no gap.
func (l *boundedLog) delete(first, to uint64) error {
	for from := first; from <= to; {
		end := min(from+deletePiece-1, to)
		if err := l.LogStore.DeleteRange(from, end); err != nil {
			return fmt.Errorf("delete log entries %d to %d: %w", from, end, err)
		}
		l.forget(end)
		from = end + 1
	}
	return nil
}

// forget notes that the entries up to the index are gone.
func (l *boundedLog) forget(index uint64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if n := min(index+1-min(l.first, index+1), uint64(len(l.ends))); n > 0 {
		l.base, l.first, l.ends = l.ends[n-1], l.first+n, l.ends[n:]
	}
}
