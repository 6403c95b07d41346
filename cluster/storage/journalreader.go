package storage

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"hash/crc32"
	"io"

	"github.com/shepherd-project/shepherd/api/base/bitflip"
)

// journalReader reads and verifies the journal with one ID. It judges blocks, and not the file.
type journalReader struct {
	r  io.ReaderAt
	id journalID
	// mark is the newer one. Unless marked is set both are lost, and it has only the size of the ring.
	mark   mark
	marked bool
	// badSlots has the blocks of the marks that are unreadable.
	badSlots []int64
	// wrongSize is the damage of a file that is not as long as its marks say.
	wrongSize error
	// corrected has the records in whose headers a bit has flipped.
	corrected []uint64
}

// readMarks begins to read a file of that size.
func readMarks(r io.ReaderAt, size int64, id journalID) (*journalReader, error) {
	j := &journalReader{r: r, id: id}
	if size <= markBlocks*blockSize {
		return nil, damaged("it is truncated to %d bytes", size)
	}
	stored := make([]byte, markSize)
	for slot := range int64(markBlocks) {
		_, err := r.ReadAt(stored, slot*blockSize)
		if err != nil && !isUnreadable(err) {
			return nil, err
		}
		var m mark
		if err != nil || !getChecked(stored, id, &m) || m.RingBlocks == 0 || m.RingBlocks > ringBlocks {
			j.badSlots = append(j.badSlots, slot)
			continue
		}
		closesSameRecord := m.Sequence == j.mark.Sequence && m.TxID > j.mark.TxID
		if !j.marked || m.Sequence > j.mark.Sequence || closesSameRecord {
			j.mark, j.marked = m, true
		}
	}
	if !j.marked {
		j.mark.RingBlocks = ringOf(size)
	}
	if j.mark.RingBlocks == 0 {
		return nil, errNoMarks
	}
	if want := int64(markBlocks+j.mark.RingBlocks) * blockSize; size < want {
		j.wrongSize = damaged("it has %d bytes, and must have %d", size, want)
	} else if size > want {
		j.wrongSize = damaged("it has more than its %d bytes", want)
	}
	return j, nil
}

// readRing fills p from a block on. Blocks that are cut off read as unreadableBlock.
func (j *journalReader) readRing(p []byte, at uint64) error {
	at %= j.mark.RingBlocks
	untilEnd := min(uint64(len(p)), (j.mark.RingBlocks-at)*blockSize)
	if err := j.readBlocks(p[:untilEnd], markBlocks+at); err != nil {
		return err
	}
	return j.readBlocks(p[untilEnd:], markBlocks)
}

func (j *journalReader) readBlocks(p []byte, first uint64) error {
	n, err := j.r.ReadAt(p, int64(first)*blockSize)
	if !errors.Is(err, io.EOF) {
		return err
	}
	for at := n - n%blockSize; at < len(p); at += blockSize {
		copy(p[at:], unreadableBlock)
	}
	return nil
}

// headerAt returns the sound header that a block begins with, or nil.
func (j *journalReader) headerAt(block uint64, buffer []byte) (*header, error) {
	if err := j.readRing(buffer[:headerSize], block); err != nil {
		return nil, err
	}
	return j.soundHeader(buffer[:headerSize], block), nil
}

// soundHeader decodes a header that was found at a block, or returns nil.
func (j *journalReader) soundHeader(stored []byte, block uint64) *header {
	if !bytes.HasPrefix(stored[headerSize-sumSize:], []byte(sumMagic)) {
		return nil
	}
	h := new(header)
	if !getChecked(stored, j.id, h) {
		return nil
	}
	misplaced := h.Block%j.mark.RingBlocks != block%j.mark.RingBlocks
	if misplaced || blocksFor(int(h.BodySize)) > j.mark.RingBlocks {
		return nil
	}
	return h
}

// correctedHeader returns the header of the record after a position if one of its bits has flipped, and else nil.
func (j *journalReader) correctedHeader(after position) (*header, error) {
	stored := make([]byte, headerSize)
	if err := j.readRing(stored, after.Block); err != nil {
		return nil, err
	}
	corrected := bitflip.Correct(stored, func(text []byte) bool { return j.soundHeader(text, after.Block) != nil })
	if corrected == nil {
		return nil, nil
	}
	if h := j.soundHeader(corrected, after.Block); h.Sequence == after.Sequence+1 {
		return h, nil
	}
	return nil, nil // it is of a record that nobody needs
}

// body returns the body of a record, or errChecksum. It reuses buffer if that is large enough.
func (j *journalReader) body(h *header, buffer []byte) ([]byte, error) {
	size := headerSize + int(h.BodySize)
	if len(buffer) < size {
		buffer = make([]byte, size)
	}
	if err := j.readRing(buffer[:size], h.Block); err != nil {
		return nil, err
	}
	body := buffer[headerSize:size]
	if crc32.Checksum(body, castagnoli) != h.BodySum {
		return nil, errChecksum
	}
	return body, nil
}

// verify checks that the records between two positions are there and sound.
func (j *journalReader) verify(from, to position) error {
	buffer := make([]byte, 16*blockSize)
	for at := from; at.Sequence < to.Sequence; {
		h, err := j.headerAt(at.Block, buffer)
		if err != nil {
			return err
		}
		if h == nil || h.Sequence != at.Sequence+1 {
			return errBadRecord(at.Sequence + 1)
		}
		if _, err := j.body(h, buffer); errors.Is(err, errChecksum) {
			return errBadRecord(h.Sequence)
		} else if err != nil {
			return err
		}
		at = h.end(j.id)
	}
	return nil
}

func errBadRecord(sequence uint64) error {
	return damaged("record %d was written, and is unreadable", sequence)
}

// record is a change that was read.
type record struct {
	*change
	block uint64   // where it begins
	end   position // the two blocks are unknown if the change is lost
	// synced is set if a mark or a successor proves that. Otherwise only the page cache may have the record.
	synced bool
}

// headers returns all sound headers in the ring by their sequence, and the highest sequence.
// It corrects those that follow the position.
func (j *journalReader) headers(start position) (found map[uint64]*header, highest uint64, err error) {
	found = make(map[uint64]*header)
	buffer := make([]byte, headerSize)
	ends := []position{start}
	for block := range j.mark.RingBlocks {
		h, err := j.headerAt(block, buffer)
		if err != nil {
			return nil, 0, err
		}
		if h == nil {
			continue
		}
		found[h.Sequence] = h
		highest = max(highest, h.Sequence)
		if h.Sequence > start.Sequence {
			ends = append(ends, h.end(j.id))
		}
	}
	for _, end := range ends {
		for found[end.Sequence+1] == nil {
			h, err := j.correctedHeader(end)
			if err != nil {
				return nil, 0, err
			}
			if h == nil {
				break
			}
			found[h.Sequence] = h
			highest = max(highest, h.Sequence)
			j.corrected = append(j.corrected, h.Sequence)
			end = h.end(j.id)
		}
	}
	return found, highest, nil
}

// recordsAfter returns the records that follow a checkpoint. A damaged one is returned as lost if its summary is known.
// With an error it returns those that precede the damage.
func (j *journalReader) recordsAfter(start position) ([]record, error) {
	headers, highest, err := j.headers(start)
	if err != nil {
		return nil, err
	}
	if !j.marked && len(headers) == 0 {
		return nil, errNoMarks
	}
	records, err := j.follow(start, headers, highest)
	if err == nil && !j.marked {
		err = checkUnmarked(start, records, headers)
	}
	if err != nil || (j.marked && j.wrongSize == nil) {
		return records, err
	}
	// The file is known to be damaged, so a broken record at its end does not pass for a torn write.
	end := start
	if len(records) > 0 {
		end = records[len(records)-1].end
	}
	ends, err := j.endsAt(end)
	if err == nil && (!ends || highest > end.Sequence) {
		err = cmp.Or(j.wrongSize, damaged("its marks are unreadable, and so is what follows record %d", end.Sequence))
	}
	return records, err
}

// follow reads the records in their order.
//
// Invariant: a record is left out only if nothing shows that it was synced. A mark shows that, and so does
// any later header, because a record is written only after the sync of its predecessor.
func (j *journalReader) follow(start position, headers map[uint64]*header, highest uint64) (records []record, err error) {
	last := max(highest, j.mark.Sequence)
	if last < start.Sequence {
		return nil, damaged("it ends with record %d, but %s has record %d: it is from an earlier time", last, LogFile, start.Sequence)
	}
	for previous := start; previous.Sequence < last; {
		sequence := previous.Sequence + 1
		h := headers[sequence]
		if h != nil && h.Previous != previous.Change {
			return records, damaged("record %d does not continue what precedes it", sequence)
		}
		r := record{synced: sequence < highest || sequence <= j.mark.Sequence}
		var witness *summary // what was synced, according to another block
		if successor := headers[sequence+1]; successor != nil {
			witness = &successor.Previous
		} else if sequence == j.mark.Sequence {
			witness = &j.mark.Change
		}
		if r.change, err = j.changeOf(h, witness); err != nil {
			return records, fmt.Errorf("record %d: %w", sequence, err)
		}
		switch {
		case r.change != nil && !r.lost:
			r.end = h.end(j.id)
			r.block = h.Block
		case !r.synced:
			return records, nil // a torn write
		case r.change == nil || r.Kind == noChange:
			return records, cmp.Or(j.wrongSize, damaged("it lacks record %d: that is overwritten, or the file is from a later time than %s", sequence, LogFile))
		default:
			r.end = position{Journal: j.id, Sequence: sequence, Change: r.summary}
		}
		records, previous = append(records, r), r.end
	}
	return records, nil
}

// changeOf returns a record's change, or nil if not even its summary is known. Both arguments may be nil.
func (j *journalReader) changeOf(h *header, witness *summary) (*change, error) {
	switch {
	case h == nil && witness == nil:
		return nil, nil
	case h == nil, witness != nil && *witness != h.Change:
		return &change{summary: *witness, lost: true}, nil
	}
	body, err := j.body(h, nil)
	if errors.Is(err, errChecksum) {
		return &change{summary: h.Change, lost: true}, nil
	}
	if err != nil {
		return nil, err
	}
	c, err := decodeChange(h.Change, body)
	if err != nil {
		return nil, damaged("%w", err)
	}
	return c, nil
}

// bytesOf returns a sound record as the file has it, without its padding.
func (j *journalReader) bytesOf(r record) ([]byte, error) {
	stored := make([]byte, headerSize+r.bodySize())
	return stored, j.readRing(stored, r.block)
}
