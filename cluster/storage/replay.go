package storage

import (
	"bytes"
	"cmp"
	"errors"
	"io/fs"
	"maps"
	"path/filepath"

	"github.com/hashicorp/raft"
)

// storedLog is what the two files hold together. Open, Inspect and Peek all get it from replay.
type storedLog struct {
	logState
	// inUse is set unless the last writer has stopped cleanly. Only then does the journal count.
	inUse bool
	// mark, marked and badSlots are those of its journalReader.
	mark     mark
	marked   bool
	badSlots []int64
	// unsynced is the last change, if nothing proves its sync. beforeUnsynced is the position before it,
	// and unsyncedBytes its record as it was read.
	unsynced       *change
	beforeUnsynced position
	unsyncedBytes  []byte
	// mended is the damage that has cost no record.
	mended []*Damage

	// damage is that of the first lost record. A salvage can repair it from the fields below.
	damage error
	// lostEntries are the summaries of the lost appends, in order, each cut to what is still in the log.
	lostEntries []summary
	// lostValues is set if a lost record has set values. lostTerm is the stored term after it.
	lostValues bool
	lostTerm   uint64
}

// journalSource provides the content of a journal.
type journalSource struct {
	path string
	read func(path string) ([]byte, error)
}

// journalBeside returns the journal of the LogFile at that path.
func journalBeside(logPath string) journalSource {
	return journalSource{path: filepath.Join(filepath.Dir(logPath), JournalFile), read: readJournal}
}

func (j journalSource) open(id journalID) (*journalReader, error) {
	content, err := j.read(j.path)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, damaged("it is missing")
	}
	if err != nil {
		return nil, err
	}
	return readMarks(bytes.NewReader(content), int64(len(content)), id)
}

// replay applies the journal to what a walk has found in bbolt's file. It writes nothing.
// With an error, the result is what was known until then.
func replay(b *boltFile, journal journalSource) (*storedLog, error) {
	s := &storedLog{logState: logState{
		first: b.first, last: b.last,
		entries: make(map[uint64]*raft.Log), values: make(map[string][]byte), changed: make(map[string]uint64),
	}}
	maps.Copy(s.values, b.values)
	if id, guarded := bytes.CutSuffix(s.values[string(keyServerID)], []byte(inUseSuffix)); guarded {
		s.values[string(keyServerID)], s.inUse = id, true
	}
	stored, hasCheckpoint := s.values[keyCheckpoint]
	delete(s.values, keyCheckpoint)
	if !hasCheckpoint && !s.inUse {
		return s, nil // no journal has served this file yet
	}
	base, err := decodeCheckpoint(stored)
	if err != nil && s.inUse {
		return s, err
	}
	if err != nil { // the file is whole without its journal, even if a newer release has left it
		if errors.Is(err, ErrDamaged) {
			s.damage = err
		}
		return s, nil
	}
	s.base, s.end = base, base.position
	if !s.inUse {
		return s, s.checkStopped(b, journal)
	}
	s.first, s.last = base.First, base.Last
	if err := s.applyJournal(b, journal); err != nil {
		return s, Blame(journal.path, err)
	}
	return s, s.checkBoltEnd(b)
}

// checkStopped judges a file after a clean stop. It needs no journal then: an earlier release may have
// used it since, or an administrator has moved it alone. If its own journal is there, that must agree.
func (s *storedLog) checkStopped(b *boltFile, journal journalSource) error {
	j, err := journal.open(s.base.Journal)
	switch {
	case errors.Is(Blame(journal.path, err), ErrDamaged):
		return nil
	case err != nil:
		return err
	case !j.marked:
		return nil
	case j.mark.Sequence > s.base.Sequence:
		return damaged("it ends with record %d, but %s has record %d: it is from an earlier time", s.base.Sequence, JournalFile, j.mark.Sequence)
	case j.mark.TxID == b.txID && b.last < j.mark.Last:
		return errLacksEnd(b.last, j.mark.Last)
	}
	return nil
}

func (s *storedLog) applyJournal(b *boltFile, journal journalSource) error {
	j, err := journal.open(s.base.Journal)
	if err != nil {
		return err
	}
	s.mark, s.marked, s.badSlots = j.mark, j.marked, j.badSlots
	records, unreadable := j.recordsAfter(s.base.position)
	if err := s.applyRecords(b, j, records, journal.path); err != nil || unreadable != nil {
		return cmp.Or(unreadable, err)
	}
	if s.damage == nil {
		s.damage = Blame(journal.path, j.wrongSize)
	}
	for _, sequence := range j.corrected {
		s.mended = append(s.mended, &Damage{Path: journal.path, Err: damaged("a bit in the header of record %d has flipped", sequence)})
	}
	if !j.marked {
		s.mended = append(s.mended, &Damage{Path: journal.path, Err: damaged("both of its marks are unreadable")})
		maps.Copy(s.values, mayBeOld()) // a salvage keeps it too
	}
	return nil
}

func (s *storedLog) applyRecords(b *boltFile, j *journalReader, records []record, path string) (err error) {
	for _, r := range records {
		withdrawn := r.Kind == adoptEntries && !bytes.Contains(b.lastEntry, r.Trailer[:])
		if withdrawn && !r.synced {
			break // its sync has failed, and bbolt's entries were removed or replaced since
		}
		if err := s.check(r.summary); err != nil {
			return damaged("record %d: %w", r.end.Sequence, err)
		}
		if !r.synced {
			s.unsynced, s.beforeUnsynced = r.change, s.end
			if s.unsyncedBytes, err = j.bytesOf(r); err != nil {
				return err
			}
		}
		s.apply(r.change, r.end)
		s.noteLoss(r, path)
	}
	return nil
}

// noteLoss keeps track of what lost records have taken with them.
func (s *storedLog) noteLoss(r record, path string) {
	if r.Kind == deleteEntries {
		var remaining []summary
		for _, lost := range s.lostEntries {
			if lost.To > s.last {
				lost.To, lost.Trailer = s.last, [sumSize]byte{}
			}
			if lost.From = max(lost.From, s.first); s.last != 0 && lost.From <= lost.To {
				remaining = append(remaining, lost)
			}
		}
		s.lostEntries = remaining
	}
	if !r.lost {
		return
	}
	if s.damage == nil {
		s.damage = Blame(path, errBadRecord(r.end.Sequence))
	}
	switch r.Kind {
	case appendEntries:
		s.lostEntries = append(s.lostEntries, r.summary)
	case setValues:
		s.lostValues, s.lostTerm = true, max(s.lostTerm, r.Term)
	}
}

// inBolt reports whether bbolt's entry of that index is a part of the log.
func (s *storedLog) inBolt(index uint64) bool {
	for _, lost := range s.lostEntries {
		if lost.From <= index && index <= lost.To {
			return false
		}
	}
	return s.has(index) && s.entries[index] == nil
}

// checkBoltEnd returns ErrDamaged if bbolt lacks the last entry that is expected of it. Its pages have no checksums,
// and freed ones keep their content. So a wrong page number can lead to an older log, in which every entry is sound.
func (s *storedLog) checkBoltEnd(b *boltFile) error {
	if len(s.lostEntries) > 0 {
		return nil // a salvage looks at each entry
	}
	index := s.last
	for s.entries[index] != nil {
		index--
	}
	if s.has(index) && b.last < index {
		return errLacksEnd(b.last, index)
	}
	return nil
}

func errLacksEnd(last, written uint64) error {
	return damaged("it ends with entry %d, but entry %d was written", last, written)
}
