package storage

import (
	"bytes"
	"math/bits"
)

// The two marks are neighbours, so one torn flash page takes both, and one power cut can do that to all servers.
// Without them nothing proves where the log ends. If the records look whole, the log is therefore not damaged but old:
// it may lack its last writes, and counts in an election only when all voters respond. See Files.MayBeOld.

// keyMayBeOld holds 1 from the loss of both marks until the server has caught up.
const keyMayBeOld = "ShepherdMayBeOld"

var errNoMarks = damaged("it is not the journal of %s, or its start is overwritten", LogFile)

// MayBeOld reports whether the log may lack its last writes, although nothing is damaged that it needs.
// That lasts across restarts, until ConfirmCurrent.
func (s *Files) MayBeOld() bool {
	if s.file == nil {
		return false
	}
	s.file.mu.Lock()
	defer s.file.mu.Unlock()
	return s.file.state.number(keyMayBeOld) != 0
}

// ConfirmCurrent ends MayBeOld. Call it when the server has all that its cluster has committed.
func (s *Files) ConfirmCurrent() error {
	if !s.MayBeOld() {
		return nil
	}
	return s.Stable.SetUint64([]byte(keyMayBeOld), 0)
}

func mayBeOld() map[string][]byte {
	return map[string][]byte{keyMayBeOld: withTrailer(keyMayBeOld, number(1))}
}

// ringOf returns the blocks of the ring in a file of that size, or 0 if no journal has that size.
func ringOf(size int64) uint64 {
	blocks := uint64(size/blockSize - markBlocks)
	if size%blockSize != 0 || blocks > ringBlocks || bits.OnesCount64(blocks) != 1 {
		return 0
	}
	return blocks
}

// checkUnmarked returns ErrDamaged unless sound records continue the checkpoint. If none follows it, its own record must be there.
func checkUnmarked(start position, records []record, headers map[uint64]*header) error {
	for _, r := range records {
		if r.lost {
			return damaged("its marks and record %d are unreadable", r.end.Sequence)
		}
	}
	if h := headers[start.Sequence]; len(records) == 0 && (h == nil || h.end(start.Journal) != start) {
		return errNoMarks
	}
	return nil
}

// endsAt reports whether the block after a record shows no trace of a further one.
//
// Until the ring has wrapped, that block is empty. Later it has an older record's header, or a part of its body.
// Noise cannot be told from a body, which is encrypted. That is why the log still counts as old.
func (j *journalReader) endsAt(end position) (bool, error) {
	block := make([]byte, blockSize)
	if err := j.readRing(block, end.Block); err != nil {
		return false, err
	}
	uniform := bytes.Count(block, block[:1]) == blockSize
	if end.Block < j.mark.RingBlocks {
		return uniform && block[0] == 0, nil
	}
	if h := j.soundHeader(block[:headerSize], end.Block); h != nil {
		return h.Sequence <= end.Sequence, nil
	}
	hasMagic := bytes.HasPrefix(block[headerSize-sumSize:], []byte(sumMagic))
	namesNext := bytes.HasPrefix(block, number(end.Sequence+1)) || bytes.Contains(block[:headerSize], encodeFixed(&end.Change))
	return !uniform && !hasMagic && !namesNext && !bytes.Equal(block, unreadableBlock), nil
}
