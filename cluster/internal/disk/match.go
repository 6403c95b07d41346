package disk

import (
	"errors"

	"github.com/hashicorp/raft"
)

// BeginsAfter reports whether the entry is the last one of the latest snapshot, and the log has
// neither it nor any before it. That is so after a leader's snapshot was installed.
func (s *Store) BeginsAfter(index, term uint64) bool {
	if last, lastTerm := s.cfg.Files.Snapshots.LatestEntry(); index == 0 || index != last || term != lastTerm {
		return false
	}
	first, err := s.FirstIndex()
	return err == nil && (first == 0 || first > index)
}

// Contains reports whether the log has the entry. After an error that is not known.
func (s *Store) Contains(index, term uint64) (bool, error) {
	var entry raft.Log
	err := s.LogStore.GetLog(index, &entry)
	if errors.Is(err, raft.ErrLogNotFound) {
		return false, nil
	}
	return err == nil && entry.Term == term, err
}
