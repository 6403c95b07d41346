package storage

import (
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"
)

// Snapshots knows the last snapshot, which ones are being read, and how long
// things take. Safe for concurrent use.
type Snapshots struct {
	raft.SnapshotStore
	Seconds *prometheus.HistogramVec
	log     *boundedLog // nil until it is open
	suspect func()      // called when one may be damaged
	// firstMembers says that the last snapshot at the start had the configuration of entry 1, as a recovery's has.
	firstMembers bool

	mu     sync.Mutex
	index  uint64 // last entry in the last one
	term   uint64 // of that entry
	size   uint64 // of the last one, in bytes
	open   map[*reading]struct{}
	ended  []uint64 // last entries in those that were read since the last compaction
	spoilt error    // why one could not be opened; nil if all could
}

// newSnapshots looks for the last snapshot.
func newSnapshots(store raft.SnapshotStore) (*Snapshots, error) {
	s := &Snapshots{SnapshotStore: store, suspect: func() {}, open: make(map[*reading]struct{}), Seconds: prometheus.NewHistogramVec(prometheus.HistogramOpts{
		Name: "shepherd_raft_snapshot_seconds", Help: "Snapshot duration by phase: stop (applying is paused), write (to disk, from local state or from a leader) and restore.",
		Buckets: prometheus.ExponentialBuckets(0.00001, 4, 12),
	}, []string{"step"})}
	list, err := store.List()
	if err != nil {
		return nil, fmt.Errorf("list snapshots: %w", err)
	}
	for _, meta := range list {
		if meta.Index >= s.index {
			s.index, s.term, s.size = meta.Index, meta.Term, uint64(max(meta.Size, 0))
		}
	}
	s.firstMembers = len(list) > 0 && list[0].ConfigurationIndex == 1
	return s, nil
}

// verifyLatest opens the last snapshot, which makes the store verify its checksum. There must be one.
func (s *Snapshots) verifyLatest() error {
	list, err := s.SnapshotStore.List()
	if err != nil {
		return fmt.Errorf("list snapshots: %w", err)
	}
	if len(list) == 0 {
		return damaged("the last snapshot is missing or unreadable")
	}
	_, state, err := s.SnapshotStore.Open(list[0].ID)
	if err != nil {
		return Blame(list[0].ID, err)
	}
	return state.Close()
}

// supersedes reports whether an entry proves that the last snapshot comes from a recovery, and not from the log: the
// entry has changed the members, and the snapshot has reset them. An interrupted recovery of an earlier release left that.
func (s *Snapshots) supersedes(entry *raft.Log) bool {
	latest, _ := s.Latest()
	return s.firstMembers && entry.Type == raft.LogConfiguration && entry.Index > 1 && entry.Index <= latest
}

// Timed notes how long a step takes; the function that it returns notes its
// end. Nothing is noted for nil.
func (s *Snapshots) Timed(step string) (end func()) {
	if s == nil {
		return func() {}
	}
	begun := time.Now()
	return func() { s.Seconds.WithLabelValues(step).Observe(time.Since(begun).Seconds()) }
}

// Latest is the last entry in the last snapshot, zero if there is none, and its
// size in bytes.
func (s *Snapshots) Latest() (index, size uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.index, s.size
}

// LatestEntry is the last entry in the last snapshot, zero if there is none.
func (s *Snapshots) LatestEntry() (index, term uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.index, s.term
}

// held returns the oldest snapshot that is being sent to a follower, or was sent since
// the last call: such a follower will ask for the entries after that snapshot next, so
// they must stay in the log.
func (s *Snapshots) held() (index uint64, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, i := range s.ended {
		if !ok || i < index {
			index, ok = i, true
		}
	}
	for r := range s.open {
		if !ok || r.index < index {
			index, ok = r.index, true
		}
	}
	s.ended = nil
	return index, ok
}

// List returns the last snapshot and the older ones that can replace it. Raft takes an
// older one when the last is damaged. That is only safe if the log still has all entries
// between the two: without them the server would forget entries that it has acknowledged,
// and could vote for a leader that never had them.
func (s *Snapshots) List() ([]*raft.SnapshotMeta, error) {
	latest, _ := s.Latest()
	list, err := s.SnapshotStore.List()
	if err != nil || s.log == nil {
		return list, err
	}
	if latest > 0 && (len(list) == 0 || list[0].Index < latest) {
		s.suspect()
		return nil, damaged("the snapshot of entry %d is missing or unreadable", latest)
	}
	for i := 1; i < len(list); i++ {
		if !s.log.joins(list[i], list[0]) {
			return list[:i], nil
		}
	}
	return list, nil
}

// Damage is ErrDamaged with what is known of it if a snapshot could not be opened.
func (s *Snapshots) Damage() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.spoilt
}

// Open opens a snapshot to be read.
func (s *Snapshots) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	meta, body, err := s.SnapshotStore.Open(id)
	if err != nil {
		s.suspect()
		s.mu.Lock()
		defer s.mu.Unlock()
		s.spoilt = Blame(id, err)
		return nil, nil, err
	}
	r := &reading{ReadCloser: body, of: s, index: meta.Index}
	s.mu.Lock()
	s.open[r] = struct{}{}
	s.mu.Unlock()
	return meta, r, nil
}

// reading is a snapshot that is being read.
type reading struct {
	io.ReadCloser
	of    *Snapshots
	index uint64
}

// Close ends it. It may be called again.
func (r *reading) Close() error {
	r.of.mu.Lock()
	if _, ok := r.of.open[r]; ok {
		delete(r.of.open, r)
		r.of.ended = append(r.of.ended, r.index)
	}
	r.of.mu.Unlock()
	return r.ReadCloser.Close()
}

// Create begins a snapshot, of this server's state or to install a leader's.
func (s *Snapshots) Create(v raft.SnapshotVersion, index, term uint64, c raft.Configuration, at uint64, t raft.Transport) (raft.SnapshotSink, error) {
	sink, err := s.SnapshotStore.Create(v, index, term, c, at, t)
	if err != nil {
		return nil, err
	}
	return &writing{SnapshotSink: sink, of: s, index: index, term: term, end: s.Timed("write")}, nil
}

// writing is a snapshot that is being written. One goroutine uses it.
type writing struct {
	raft.SnapshotSink
	of    *Snapshots
	index uint64
	term  uint64
	size  uint64
	end   func()
	done  bool
}

// Write appends to the snapshot.
func (w *writing) Write(p []byte) (int, error) {
	n, err := w.SnapshotSink.Write(p)
	w.size += uint64(n)
	return n, err
}

// Close makes the snapshot the last one. It may be called again, and after
// Cancel, when it does nothing.
func (w *writing) Close() error {
	if err := w.SnapshotSink.Close(); err != nil || w.done {
		return err
	}
	w.done = true
	w.end()
	w.of.mu.Lock()
	defer w.of.mu.Unlock()
	if w.index >= w.of.index {
		w.of.index, w.of.term, w.of.size = w.index, w.term, w.size
	}
	return nil
}

// Cancel drops the snapshot.
func (w *writing) Cancel() error {
	w.done = true
	return w.SnapshotSink.Cancel()
}
