package storage

import (
	"encoding/binary"
	"fmt"
	"maps"

	"github.com/hashicorp/raft"
)

// logState is the log and the stable store after some record of the journal. Writes and replays
// change it through the same function.
//
// Invariant: an entry within the bounds is in entries, or else in bbolt. What bbolt has beside those
// means nothing, so a checkpoint that was cut off at any point changes nothing.
type logState struct {
	base checkpoint // the last one
	end  position   // after the last record

	first, last uint64               // 0 for an empty log
	entries     map[uint64]*raft.Log // appended since base, with their trailers. They are read-only.
	values      map[string][]byte    // all, as they are stored
	changed     map[string]uint64    // the keys that were set since base, with the sequence of their last record
}

// check returns an error for a change that would leave a gap in the log.
func (s *logState) check(c summary) error {
	switch c.Kind {
	case appendEntries, adoptEntries:
		leavesGap := s.last != 0 && c.From != s.last+1
		if leavesGap || c.From == 0 || c.To < c.From {
			return fmt.Errorf("entries %d to %d do not continue a log that ends with entry %d", c.From, c.To, s.last)
		}
	case deleteEntries:
		if c.From > s.first && c.To < s.last {
			return fmt.Errorf("entries %d to %d are neither the beginning nor the end of the log", c.From, c.To)
		}
	case setValues:
	default:
		return fmt.Errorf("the kind of change %d is unknown", c.Kind)
	}
	return nil
}

// apply makes a change that has passed check.
func (s *logState) apply(c *change, end position) {
	s.end = end
	switch c.Kind {
	case appendEntries, adoptEntries:
		if s.last == 0 {
			s.first = c.From
		}
		s.last = c.To
		for _, e := range c.entries {
			s.entries[e.Index] = e
		}
	case deleteEntries:
		s.delete(c.From, c.To)
	case setValues:
		for key, value := range c.values {
			s.values[key], s.changed[key] = value, end.Sequence
		}
	}
}

func (s *logState) delete(from, to uint64) {
	switch {
	case from <= s.first && to >= s.last:
		s.first, s.last = 0, 0
	case from <= s.first:
		s.first = max(s.first, to+1)
	default:
		s.last = min(s.last, from-1)
	}
	maps.DeleteFunc(s.entries, func(index uint64, _ *raft.Log) bool { return !s.has(index) })
}

// changedValues returns what bbolt must get: the values of the changed keys, and those keys that have none.
func (s *logState) changedValues() (values map[string][]byte, absent []string) {
	values = make(map[string][]byte)
	for key := range s.changed {
		if value, exists := s.values[key]; exists {
			values[key] = value
		} else {
			absent = append(absent, key)
		}
	}
	return values, absent
}

// doubt notes values that a failed transaction may have left in bbolt. The next one puts the old ones back.
func (s *logState) doubt(values map[string][]byte) {
	for key := range values {
		s.changed[key] = s.end.Sequence
	}
}

// has reports whether an index is within the log's bounds.
func (s *logState) has(index uint64) bool { return s.last != 0 && s.first <= index && index <= s.last }

// number returns a stored number, or 0 if it is missing or damaged.
func (s *logState) number(key string) uint64 { return storedNumber(s.values, key) }

func storedNumber(values map[string][]byte, key string) uint64 {
	if value, err := checkValue(key, values[key]); err == nil && len(value) == 8 {
		return binary.BigEndian.Uint64(value)
	}
	return 0
}
