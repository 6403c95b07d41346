package storage

import (
	"bytes"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
)

// ringBlock returns a block of the ring in a journal of smallServer.
func ringBlock(journal []byte, block uint64) []byte {
	return journal[(markBlocks+block%32)*blockSize:][:blockSize]
}

// forgetNewestMark does what a power cut does to a mark that was not written back.
func forgetNewestMark(journal []byte, end position) {
	newest := end.Sequence % markBlocks
	copy(journal[newest*blockSize:][:blockSize], journal[(1-newest)*blockSize:])
}

// killedAfter returns the files of a server that was killed after so many entries of a size, and its last position.
func killedAfter(t *testing.T, count uint64, size int) (image map[string][]byte, end position) {
	t.Helper()
	s, dir := smallServer(t)
	s.file.spawn = func(run func()) { run() }
	must(t, s.SetVote(4, []byte("s2")))
	for index := uint64(1); index <= count; index++ {
		must(t, s.Log.StoreLog(&raft.Log{Index: index, Term: 4, Data: bytes.Repeat([]byte("data"), size/4)}))
	}
	must(t, s.file.abandon())
	return imageOf(t, dir), s.file.state.end
}

// TestLogWithoutMarksIsOld covers each place in the ring: before and after it wraps, and just after a checkpoint.
func TestLogWithoutMarksIsOld(t *testing.T) {
	t.Parallel()
	for count := uint64(0); count < 20; count++ {
		image, _ := killedAfter(t, count, 9000)
		clear(image[JournalFile][:markBlocks*blockSize])
		dir := t.TempDir()
		writeImage(t, dir, image)
		for start, wantOld := range []bool{true, true, false} {
			s, err := openDir(dir)
			if err != nil {
				t.Fatalf("%d entries, start %d: %v", count, start, err)
			}
			if last, _ := s.End(); last != count || s.MayBeOld() != wantOld || (len(s.Mended()) == 1) != (start == 0) {
				t.Errorf("%d entries, start %d: last entry %d, old: %v, mended: %v", count, start, last, s.MayBeOld(), s.Mended())
			}
			if start == 1 {
				must(t, s.ConfirmCurrent())
			}
			must(t, s.file.abandon())
		}
	}
}

func TestMoreThanTheMarksIsDamage(t *testing.T) {
	t.Parallel()
	for _, count := range []uint64{5, 37} { // the ring has not wrapped, and it has
		whole, end := killedAfter(t, count, 100)
		foreign, _ := killedAfter(t, count, 100)
		for name, spoil := range map[string]func(journal []byte){
			"all is zero":            func(j []byte) { clear(j) },
			"foreign":                func(j []byte) { copy(j[markBlocks*blockSize:], foreign[JournalFile][markBlocks*blockSize:]) },
			"the last body":          func(j []byte) { ringBlock(j, end.Block-1)[headerSize+60] ^= 1 },
			"the last header":        func(j []byte) { clear(ringBlock(j, end.Block-1)[:40]) },
			"the last checksum":      func(j []byte) { clear(ringBlock(j, end.Block-1)[headerSize-sumSize : headerSize]) },
			"the last block, erased": func(j []byte) { copy(ringBlock(j, end.Block-1), bytes.Repeat([]byte{0xFF}, blockSize)) },
			"the record before":      func(j []byte) { clear(ringBlock(j, end.Block-2)) },
			"the next block":         func(j []byte) { copy(ringBlock(j, end.Block), unreadableBlock) },
		} {
			journal := bytes.Clone(whole[JournalFile])
			clear(journal[:markBlocks*blockSize])
			spoil(journal)
			dir := t.TempDir()
			if last, err := lastIndexOf(t, dir, map[string][]byte{LogFile: whole[LogFile], JournalFile: journal}); !errors.Is(err, ErrDamaged) {
				t.Errorf("%d entries, %s: entry %d, %v", count, name, last, err)
			}
			if salvage, err := Inspect(dir, testID, trusting{}); err != nil || salvage.Lost == nil {
				t.Errorf("%d entries, %s: the end of the log counts as known (%v)", count, name, err)
			}
		}
	}
}

// TestRebuiltLogWithoutMarksStaysOld: the repair of an entry in bbolt writes a file that needs no journal.
func TestRebuiltLogWithoutMarksStaysOld(t *testing.T) {
	t.Parallel()
	peer, _ := testServer(t)
	dir, _, _ := killedServer(t, false)
	image := imageOf(t, dir)
	clear(image[JournalFile][:markBlocks*blockSize])
	image[LogFile] = bytes.ReplaceAll(image[LogFile], testEntry(12).Data, testEntry(13).Data)
	writeImage(t, dir, image)
	if outcome := repairFrom(t, "an entry", dir, peer); outcome != "repaired" {
		t.Fatal(outcome)
	}
	s, err := openDir(dir)
	must(t, err)
	if !s.MayBeOld() {
		t.Error("the log counts as current")
	}
	must(t, s.Close())
}

func TestEachBitOfAHeaderIsCorrected(t *testing.T) {
	t.Parallel()
	whole, end := killedAfter(t, 3, 100)
	for _, marked := range []bool{true, false} {
		for block := end.Block - 3; block < end.Block; block++ {
			for bit := int(block); bit < 8*headerSize; bit += 3 {
				journal := bytes.Clone(whole[JournalFile])
				if !marked {
					forgetNewestMark(journal, end)
				}
				ringBlock(journal, block)[bit/8] ^= 1 << (bit % 8)
				got, err := readImage(map[string][]byte{LogFile: whole[LogFile], JournalFile: journal})
				if err != nil || len(got.entries) != 3 {
					t.Fatalf("bit %d of block %d: %v, %v", bit, block, got, err)
				}
			}
		}
	}

	dir := t.TempDir()
	ringBlock(whole[JournalFile], end.Block-1)[20] ^= 1
	writeImage(t, dir, whole)
	for _, wantMended := range []int{1, 0} {
		s, err := openDir(dir)
		must(t, err)
		found, err := s.Scrub(t.Context())
		if last, _ := s.End(); last != 3 || len(s.Mended()) != wantMended || len(found) > 0 || err != nil {
			t.Errorf("last entry %d, mended %v; the scrub finds %v, %v", last, s.Mended(), found, err)
		}
		must(t, s.file.abandon())
	}
}

// TestJournalOfAWrongSizeNeedsNoPeer also shows that the size allocates nothing.
func TestJournalOfAWrongSizeNeedsNoPeer(t *testing.T) {
	t.Parallel()
	for _, size := range []int64{1 << 40, (markBlocks + 31) * blockSize} {
		dir, _, _ := killedServer(t, false)
		must(t, os.Truncate(filepath.Join(dir, JournalFile), size))
		salvage, err := Inspect(dir, testID, trusting{})
		must(t, err)
		if len(salvage.Damage) != 1 {
			t.Errorf("%d bytes: the damage is %v", size, salvage.Damage)
		}
		must(t, salvage.Rebuild())
		mustBeWhole(t, fmt.Sprint(size, " bytes"), dir)
	}
}

// TestCutJournalHidesNoRecord: a power cut has lost the mark of the record that is cut off.
func TestCutJournalHidesNoRecord(t *testing.T) {
	t.Parallel()
	image, end := killedAfter(t, 3, 100)
	forgetNewestMark(image[JournalFile], end)
	image[JournalFile] = image[JournalFile][:(markBlocks+end.Block-1)*blockSize]
	dir := t.TempDir()
	writeImage(t, dir, image)
	if salvage, err := Inspect(dir, testID, trusting{}); err != nil || salvage.Lost == nil {
		t.Errorf("the end of the log counts as known (%v)", err)
	}
}

// TestMarkSizesNoAllocation: its checksum fits, as after a fault of the memory.
func TestMarkSizesNoAllocation(t *testing.T) {
	t.Parallel()
	for _, blocks := range []uint64{0, 1 << 50} {
		image, end := killedAfter(t, 3, 100)
		putChecked(image[JournalFile], end.Journal, &mark{RingBlocks: blocks, Sequence: end.Sequence + 1})
		if got, err := readImage(image); err != nil || len(got.entries) != 3 {
			t.Errorf("a ring of %d blocks: %v, %v", blocks, got, err)
		}
	}
}

// TestStartMarksTheLastRecord: the server now tells others that it has the record, so its loss is damage.
func TestStartMarksTheLastRecord(t *testing.T) {
	t.Parallel()
	image, end := killedAfter(t, 3, 100)
	forgetNewestMark(image[JournalFile], end)
	dir := t.TempDir()
	if last, err := lastIndexOf(t, dir, image); last != 3 || err != nil {
		t.Fatalf("entry %d, %v", last, err)
	}
	image = imageOf(t, dir)
	clear(ringBlock(image[JournalFile], end.Block-1))
	if last, err := lastIndexOf(t, dir, image); !errors.Is(err, ErrDamaged) {
		t.Errorf("without that record: entry %d, %v", last, err)
	}
}

// TestRecordOfAnotherJournalIsIgnored: the file system has put a block of an earlier file where the next record belongs.
func TestRecordOfAnotherJournalIsIgnored(t *testing.T) {
	t.Parallel()
	image, end := killedAfter(t, 3, 100)
	longer, _ := killedAfter(t, 4, 100)
	copy(ringBlock(image[JournalFile], end.Block), ringBlock(longer[JournalFile], end.Block))
	if got, err := readImage(image); err != nil || len(got.entries) != 3 {
		t.Errorf("the log has %v, %v", got, err)
	}
}

// TestMisplacedHeaderIsIgnored: the disk has sent the write of a later record to a wrong block.
func TestMisplacedHeaderIsIgnored(t *testing.T) {
	t.Parallel()
	image, end := killedAfter(t, 3, 100)
	after := position{Journal: end.Journal, Sequence: end.Sequence + 1, Block: end.Block + 1}
	record, _ := encodeRecord(nil, after, &change{summary: summary{Kind: setValues}})
	copy(ringBlock(image[JournalFile], end.Block+7), record)
	if got, err := readImage(image); err != nil || len(got.entries) != 3 {
		t.Errorf("the log has %v, %v", got, err)
	}
}

// TestWitnessOutweighsAHeader: the disk has lost a write, and still has the failed record that it was to replace.
func TestWitnessOutweighsAHeader(t *testing.T) {
	t.Parallel()
	_, before := killedAfter(t, 2, 100)
	image, end := killedAfter(t, 3, 100)
	before.Journal = end.Journal
	entries := withTrailers([]*raft.Log{{Index: 3, Term: 4, Data: []byte("failed")}})
	failed := &change{summary: summary{Kind: appendEntries, From: 3, To: 3}, entries: entries}
	copy(failed.Trailer[:], entries[0].Extensions)
	record, _ := encodeRecord(nil, before, failed)
	copy(ringBlock(image[JournalFile], before.Block), record)
	if got, err := readImage(image); !errors.Is(err, ErrDamaged) {
		t.Errorf("the log has %v, %v", got, err)
	}
}

// TestDeletionShortensALostRange: a large batch has replaced the entries of the lost record, and bbolt has it.
func TestDeletionShortensALostRange(t *testing.T) {
	t.Parallel()
	s := &storedLog{logState: logState{first: 1, last: 2, entries: map[uint64]*raft.Log{}}}
	for _, c := range []*change{
		{summary: summary{Kind: appendEntries, From: 3, To: 6, Trailer: [sumSize]byte{1}}, lost: true},
		{summary: summary{Kind: deleteEntries, From: 5, To: 6}},
		{summary: summary{Kind: adoptEntries, From: 5, To: 7}},
		{summary: summary{Kind: deleteEntries, From: 1, To: 3}},
	} {
		s.apply(c, position{})
		s.noteLoss(record{change: c}, JournalFile)
	}
	if want := []summary{{Kind: appendEntries, From: 4, To: 4}}; !reflect.DeepEqual(s.lostEntries, want) || !s.inBolt(5) {
		t.Errorf("lost: %+v, want %+v", s.lostEntries, want)
	}
}

// TestLibraryReadsTheFile: earlier releases use raft-boltdb without a journal.
func TestLibraryReadsTheFile(t *testing.T) {
	t.Parallel()
	s, dir := testServer(t)
	must(t, s.Close())
	db, err := raftboltdb.NewBoltStore(filepath.Join(dir, LogFile))
	must(t, err)
	var got raft.Log
	must(t, db.GetLog(testLast, &got), checkEntry(testLast, &got, nil))
	got.AppendedAt = got.AppendedAt.UTC()
	term, err := db.Get([]byte(KeyTerm))
	must(t, err, db.Close())
	if !reflect.DeepEqual(&got, testEntry(testLast)) || !bytes.HasPrefix(term, number(4)) {
		t.Errorf("it reads %+v, and the term %x", got, term)
	}
}
