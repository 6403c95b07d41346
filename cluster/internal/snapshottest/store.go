// Package snapshottest is a snapshot store in memory for tests.
//
// It has the crash behaviour of the store on disk, which the Raft library's store in memory lacks: that one
// drops its snapshot when the next one begins, and lists a snapshot that is unfinished or cancelled.
package snapshottest

import (
	"bytes"
	"cmp"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"sync"

	"github.com/hashicorp/raft"
)

// kept is the default number of snapshots on a server's disk.
const kept = 2

// Store is a raft.SnapshotStore in which a snapshot exists only after its sink was closed.
// It is safe for concurrent use.
type Store struct {
	mu       sync.Mutex
	created  int
	finished []*sink // newest first
}

// NewStore returns an empty store.
func NewStore() *Store { return &Store{} }

// Create begins a snapshot.
func (s *Store) Create(
	version raft.SnapshotVersion, index, term uint64, servers raft.Configuration, serversIndex uint64, _ raft.Transport,
) (raft.SnapshotSink, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.created++
	meta := raft.SnapshotMeta{
		Version:            version,
		ID:                 fmt.Sprintf("%d-%d-%d", term, index, s.created),
		Index:              index,
		Term:               term,
		Configuration:      servers,
		ConfigurationIndex: serversIndex,
	}
	return &sink{store: s, meta: meta}, nil
}

// List returns the finished snapshots, newest first.
func (s *Store) List() ([]*raft.SnapshotMeta, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	var list []*raft.SnapshotMeta
	for _, snapshot := range s.finished {
		list = append(list, new(snapshot.meta))
	}
	return list, nil
}

// Open opens a finished snapshot.
func (s *Store) Open(id string) (*raft.SnapshotMeta, io.ReadCloser, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, snapshot := range s.finished {
		if snapshot.meta.ID == id {
			return new(snapshot.meta), io.NopCloser(bytes.NewReader(snapshot.state)), nil
		}
	}
	return nil, nil, fmt.Errorf("open snapshot %s: %w", id, fs.ErrNotExist)
}

func (s *Store) add(snapshot *sink) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.finished = slices.Insert(s.finished, 0, snapshot)
	slices.SortStableFunc(s.finished, func(a, b *sink) int {
		return cmp.Or(cmp.Compare(b.meta.Term, a.meta.Term), cmp.Compare(b.meta.Index, a.meta.Index))
	})
	s.finished = s.finished[:min(len(s.finished), kept)]
}

// sink is one snapshot. One goroutine writes it, and it does not change after it has ended.
type sink struct {
	store *Store
	meta  raft.SnapshotMeta
	state []byte
	ended bool
}

func (s *sink) ID() string { return s.meta.ID }

func (s *sink) Write(p []byte) (int, error) {
	if s.ended {
		return 0, fs.ErrClosed
	}
	s.state = append(s.state, p...)
	return len(p), nil
}

// Close finishes the snapshot. After Close or Cancel it does nothing.
func (s *sink) Close() error {
	if s.ended {
		return nil
	}
	s.ended = true
	s.meta.Size = int64(len(s.state))
	s.store.add(s)
	return nil
}

// Cancel drops the snapshot. After Close it does nothing.
func (s *sink) Cancel() error {
	s.ended = true
	return nil
}
