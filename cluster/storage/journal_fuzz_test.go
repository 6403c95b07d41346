package storage

import (
	"bytes"
	"encoding/binary"
	"errors"
	"hash/crc32"
	"reflect"
	"slices"
	"testing"

	"github.com/hashicorp/raft"
)

const fuzzedBlocks, fuzzedRecords = 8, 4

// fuzzedJournal returns a journal with so many records, what bbolt has beside it, and the position after each record.
// With all records, its ring has wrapped.
func fuzzedJournal(records int) (journal []byte, b *boltFile, ends []position) {
	at := position{Journal: journalID{1}, Sequence: 7, Block: 5}
	b = &boltFile{first: 1, last: 2, values: map[string][]byte{
		string(keyServerID): []byte(testID + inUseSuffix), keyCheckpoint: checkpoint{at, 1, 2}.encode(),
	}}
	journal = make([]byte, (markBlocks+fuzzedBlocks)*blockSize)
	long := &raft.Log{Index: 3, Term: 2, Data: make([]byte, 5000)}
	for _, c := range []*change{
		{summary: summary{Kind: deleteEntries, From: 2, To: 2}},
		{summary: summary{Kind: setValues, Term: 2}, values: map[string][]byte{KeyTerm: number(2), "key": []byte("value")}},
		{summary: summary{Kind: appendEntries, From: 2, To: 3}, entries: withTrailers([]*raft.Log{testEntry(2), long})},
		{summary: summary{Kind: appendEntries, From: 4, To: 4}, entries: withTrailers([]*raft.Log{testEntry(4)})},
	}[:records] {
		record, end := encodeRecord(nil, at, c)
		for i := range end.Block - at.Block {
			copy(journal[(markBlocks+(at.Block+i)%fuzzedBlocks)*blockSize:], record[i*blockSize:][:blockSize])
		}
		slot := journal[end.Sequence%markBlocks*blockSize:]
		putChecked(slot, at.Journal, &mark{RingBlocks: fuzzedBlocks, Sequence: end.Sequence, Change: end.Change})
		at, ends = end, append(ends, end)
	}
	return journal, b, ends
}

func replayBytes(b *boltFile, journal []byte) (*storedLog, error) {
	return replay(b, journalSource{path: JournalFile, read: func(string) ([]byte, error) { return journal, nil }})
}

// FuzzDamagedJournal overwrites parts of a journal. The reader must return all of it, or report damage.
// Only with the newest mark may the last record go unnoticed. Without both marks, the log must count as old,
// and may lack only last records of which no header is left.
func FuzzDamagedJournal(f *testing.F) {
	whole, b, ends := fuzzedJournal(fuzzedRecords)
	want, err := replayBytes(b, whole)
	if err != nil || want.end != ends[len(ends)-1] {
		f.Fatal(want.end, err)
	}
	for block := range uint16(markBlocks + fuzzedBlocks) {
		f.Add(block*blockSize, []byte("x"), uint16(0), uint16(0), uint16(len(whole)))
		f.Add(uint16(blockSize+9), []byte("x"), block*blockSize, uint16(blockSize), uint16(len(whole)))
		f.Add(uint16(0), []byte{}, uint16(0), uint16(0), block*blockSize)
		for _, noise := range [][]byte{[]byte("x"), bytes.Repeat([]byte("noise"), 100), make([]byte, blockSize)} {
			f.Add(block*blockSize, noise, uint16(0), uint16(markBlocks*blockSize), uint16(len(whole)))
		}
	}
	f.Fuzz(func(t *testing.T, at uint16, noise []byte, zeroAt, zeros, size uint16) {
		journal := bytes.Clone(whole)
		copy(journal[int(at)%len(journal):], noise)
		rest := journal[int(zeroAt)%len(journal):]
		clear(rest[:min(int(zeros), len(rest))])
		got, err := replayBytes(b, journal[:min(int(size), len(journal))])
		if err := errors.Join(err, got.damage); err != nil {
			if !errors.Is(err, ErrDamaged) {
				t.Fatal(err)
			}
			return
		}
		kept := slices.Index(ends, got.end) + 1
		if kept == 0 {
			t.Fatalf("the journal ends at %+v, and no record does", got.end)
		}
		if got.marked {
			newest := want.end.Sequence % markBlocks * blockSize
			markLost := !bytes.Equal(journal[newest:][:markSize], whole[newest:][:markSize])
			if kept < fuzzedRecords && (!markLost || kept < fuzzedRecords-1) {
				t.Fatalf("the journal ends at %+v, not at %+v", got.end, want.end)
			}
		} else {
			if got.number(keyMayBeOld) == 0 {
				t.Fatal("a journal without marks counts as current")
			}
			delete(got.values, keyMayBeOld)
			mustLeaveNoTrace(t, journal, whole, ends[kept-1:fuzzedRecords-1])
		}
		shorter, _, _ := fuzzedJournal(kept)
		if want, err := replayBytes(b, shorter); err != nil || !reflect.DeepEqual(got.logState, want.logState) {
			t.Fatalf("after %d records the log is %+v, not %+v (%v)", kept, got.logState, want.logState, err)
		}
	})
}

// mustLeaveNoTrace checks the records that a reader without marks has dropped, which begin at these positions.
// The first must look like a block that was never written, or like a body once the ring has wrapped.
func mustLeaveNoTrace(t *testing.T, journal, whole []byte, dropped []position) {
	t.Helper()
	for i, at := range dropped {
		offset := (markBlocks + at.Block%fuzzedBlocks) * blockSize
		block := journal[offset:][:blockSize]
		if bytes.Equal(block[:headerSize], whole[offset:][:headerSize]) {
			t.Fatalf("record %d is dropped, although its header is sound", at.Sequence+1)
		}
		empty := bytes.Count(block, []byte{0}) == blockSize
		hasTrace := bytes.HasPrefix(block, number(at.Sequence+1)) || bytes.HasPrefix(block[headerSize-sumSize:], []byte(sumMagic))
		if neverWritten := at.Block < fuzzedBlocks; i == 0 && (hasTrace || empty != neverWritten) {
			t.Fatalf("record %d is dropped, although its block shows the damage", at.Sequence+1)
		}
	}
}

// FuzzJournalRecord appends a record with any header and body, and with the right checksums.
// The reader must not panic, and must return a log without gaps. What it accepts, it can write again.
func FuzzJournalRecord(f *testing.F) {
	whole, b, ends := fuzzedJournal(fuzzedRecords)
	at := ends[len(ends)-1]
	for _, c := range []*change{
		{summary: summary{Kind: appendEntries, From: 5, To: 5}, entries: withTrailers([]*raft.Log{testEntry(5)})},
		{summary: summary{Kind: adoptEntries, From: 5, To: 1 << 62}},
		{summary: summary{Kind: deleteEntries, From: 0, To: 3}},
		{summary: summary{Kind: setValues}, values: map[string][]byte{"a": nil, "b": []byte("c")}},
	} {
		record, _ := encodeRecord(nil, at, c)
		f.Add(record[:headerSize], record[headerSize:][:c.bodySize()], true)
	}
	f.Fuzz(func(t *testing.T, head, body []byte, fits bool) {
		var h header
		if _, err := binary.Decode(head, binary.BigEndian, &h); err != nil || blocksFor(len(body)) > 1 {
			return
		}
		if fits {
			h.Sequence, h.Block, h.Previous = at.Sequence+1, at.Block, at.Change
			h.BodySize, h.BodySum = uint32(len(body)), crc32.Checksum(body, castagnoli)
		}
		journal := bytes.Clone(whole)
		block := journal[(markBlocks+at.Block%fuzzedBlocks)*blockSize:]
		putChecked(block, at.Journal, &h)
		copy(block[headerSize:], body)
		got, err := replayBytes(b, journal)
		if err != nil && !errors.Is(err, ErrDamaged) {
			t.Fatal(err)
		}
		if err != nil || got.damage != nil {
			return
		}
		if got.end.Sequence < at.Sequence || got.first > got.last {
			t.Fatalf("the log has entries %d to %d, and ends at %+v", got.first, got.last, got.end)
		}
		for index := range got.entries {
			if !got.has(index) {
				t.Fatalf("entry %d is outside the log", index)
			}
		}
		if got.unsynced != nil {
			if _, err := decodeChange(got.unsynced.summary, got.unsynced.appendBody(nil)); err != nil {
				t.Fatal(err)
			}
		}
	})
}
