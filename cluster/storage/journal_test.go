package storage

import (
	"bytes"
	"errors"
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
)

// imageOf returns the log's files as a kill would leave them now. No checkpoint may be running.
func imageOf(t *testing.T, dir string) map[string][]byte {
	t.Helper()
	image := map[string][]byte{}
	for _, name := range []string{LogFile, JournalFile} {
		content, err := os.ReadFile(filepath.Join(dir, name))
		must(t, err)
		image[name] = content
	}
	return image
}

// writeImage replaces the log's files. One that the image lacks is removed.
func writeImage(t *testing.T, dir string, image map[string][]byte) {
	t.Helper()
	for _, name := range []string{LogFile, JournalFile} {
		must(t, os.RemoveAll(filepath.Join(dir, name)))
		if content, exists := image[name]; exists {
			must(t, os.WriteFile(filepath.Join(dir, name), content, 0o600))
		}
	}
}

// killedServer has the content of testServer. Its journal has every kind of record, and replaces entries that bbolt has.
// It returns the position before the first record that counts, and after the last.
func killedServer(t *testing.T, endsWithVote bool) (dir string, from, to position) {
	t.Helper()
	s, dir := smallServer(t)
	entries := func(first, last uint64) (list []*raft.Log) {
		for i := first; i <= last; i++ {
			list = append(list, testEntry(i))
		}
		return list
	}
	replaced := &raft.Log{Index: 15, Term: 2, Data: []byte("of a former leader")}
	must(t, s.SetVote(3, []byte("s3")), s.file.StoreLogs(entries(1, 14)), s.file.StoreLog(replaced), s.file.scrubJournal(true))
	must(t, s.file.DeleteRange(15, 15), s.file.StoreLog(testEntry(15)), s.file.StoreLogs(entries(16, 28)), s.file.DeleteRange(1, 4))
	last := []func() error{
		func() error { return s.SetVote(4, []byte("s2")) },
		func() error { return s.file.StoreLogs(entries(29, testLast)) },
	}
	if endsWithVote {
		slices.Reverse(last)
	}
	must(t, last[0](), last[1]())
	takeSnapshot(t, s, testSnapshot)
	must(t, s.file.abandon())
	return dir, s.file.state.base.position, s.file.state.end
}

// TestDamagedJournalIsRepaired flips a bit in the bytes of a journal, and zeroes each block and each tail.
// No such journal is taken for a shorter one, and one damaged record needs no rejoin.
//
//gate:norace it is sequential
//gate:proves corruption
//gate:slow
func TestDamagedJournalIsRepaired(t *testing.T) {
	t.Parallel()
	peer, _ := testServer(t)
	for _, endsWithVote := range []bool{false, true} {
		dir, from, to := killedServer(t, endsWithVote)
		whole, outcomes := imageOf(t, dir), map[string]int{}
		try := func(what string, spoil func(journal []byte)) string {
			journal := bytes.Clone(whole[JournalFile])
			spoil(journal)
			writeImage(t, dir, map[string][]byte{LogFile: whole[LogFile], JournalFile: journal})
			outcome := repairFrom(t, what, dir, peer)
			outcomes[outcome]++
			return outcome
		}
		for at, b := range whole[JournalFile] {
			padding := b == 0 && at%blockSize >= headerSize
			skipped := at%*stride != 0 || b == '0' || padding
			if skipped || uint64(at/blockSize) >= markBlocks+to.Block {
				continue
			}
			what := fmt.Sprint("byte ", at)
			if try(what, func(journal []byte) { journal[at] ^= 1 << (at % 7) }) == "lost" {
				t.Errorf("%s: one bit needs a rejoin", what)
			}
		}
		for block := range int(markBlocks + to.Block) {
			what, counts := fmt.Sprint("block ", block), uint64(block) >= markBlocks+from.Block
			outcome := try(what, func(journal []byte) { clear(journal[block*blockSize:][:blockSize]) })
			if want := map[bool]string{true: "repaired", false: "harmless"}[counts]; outcome != want {
				t.Errorf("%s: %s, want %s", what, outcome, want)
			}
			if try("from "+what, func(journal []byte) { clear(journal[block*blockSize:]) }) == "harmless" {
				t.Errorf("zeros from %s on are not noticed", what)
			}
		}
		t.Log(outcomes)
	}
}

// TestDamagedLogBesideAJournalIsRepaired is TestEveryByteIsGuarded after a kill, for the values that name the journal.
func TestDamagedLogBesideAJournalIsRepaired(t *testing.T) {
	t.Parallel()
	peer, _ := testServer(t)
	dir, from, _ := killedServer(t, false)
	whole := imageOf(t, dir)
	for _, marker := range [][]byte{[]byte(testID + inUseSuffix), from.Journal[:], testEntry(12).Data} {
		for _, offset := range []int{0, 15, len(marker) - 1} {
			flipped := bytes.Clone(marker)
			flipped[offset] ^= 4
			writeImage(t, dir, map[string][]byte{LogFile: bytes.ReplaceAll(whole[LogFile], marker, flipped), JournalFile: whole[JournalFile]})
			if s, err := openDir(dir); err == nil {
				t.Fatalf("it opens with %q (%v)", flipped, s.Close())
			}
			if outcome := repairFrom(t, string(flipped), dir, peer); outcome != "repaired" {
				t.Errorf("%q: %s", flipped, outcome)
			}
		}
	}
}

// TestDamagedLastRecordNeedsItsOwnEntries: the record may be the second copy of an acknowledged write.
func TestDamagedLastRecordNeedsItsOwnEntries(t *testing.T) {
	t.Parallel()
	dir, _, to := killedServer(t, false)
	image := imageOf(t, dir)
	clear(image[JournalFile][(markBlocks+to.Block-1)*blockSize:])
	writeImage(t, dir, image)
	peer, _ := testServer(t)
	must(t, peer.Log.DeleteRange(testLast, testLast), peer.Log.StoreLog(&raft.Log{Index: testLast, Term: 4, Data: []byte("another")}))
	salvage, err := Inspect(dir, testID, trusting{})
	must(t, err, salvage.Fill(peer))
	if salvage.Complete() || len(salvage.Damage) != 1 || filepath.Base(salvage.Damage[0].Path) != JournalFile {
		t.Errorf("the entry was dropped or replaced: %v", salvage.Damage)
	}
}

// TestSuccessorProvesARecord: a power cut may lose the newest marks.
func TestSuccessorProvesARecord(t *testing.T) {
	t.Parallel()
	dir, from, to := killedServer(t, false)
	image := imageOf(t, dir)
	for slot := range markBlocks {
		putChecked(image[JournalFile][slot*blockSize:], to.Journal, &mark{RingBlocks: 32, Sequence: from.Sequence, Change: from.Change})
	}
	if last, err := lastIndexOf(t, dir, image); last != testLast || err != nil {
		t.Errorf("without marks: entry %d, %v", last, err)
	}
	clear(image[JournalFile][(markBlocks+to.Block-2)*blockSize:][:blockSize])
	if last, err := lastIndexOf(t, dir, image); !errors.Is(err, ErrDamaged) {
		t.Errorf("without the record before the last: entry %d, %v", last, err)
	}
}

// TestEitherMarkProvesTheRecordBeforeTheLast: a mark may be torn while it is written.
func TestEitherMarkProvesTheRecordBeforeTheLast(t *testing.T) {
	t.Parallel()
	for slot := range markBlocks {
		dir, _, to := killedServer(t, false)
		image := imageOf(t, dir)
		clear(image[JournalFile][slot*blockSize:][:blockSize])
		clear(image[JournalFile][(markBlocks+to.Block-2)*blockSize:])
		if last, err := lastIndexOf(t, dir, image); !errors.Is(err, ErrDamaged) {
			t.Errorf("without mark %d and two records: entry %d, %v", slot, last, err)
		}
	}
}

// TestTornMarkIsWrittenAgain: the next power cut may tear the other one.
func TestTornMarkIsWrittenAgain(t *testing.T) {
	t.Parallel()
	dir, _, _ := killedServer(t, false)
	for _, slot := range []int{0, 1, 0} {
		image := imageOf(t, dir)
		clear(image[JournalFile][slot*blockSize:][:blockSize])
		if last, err := lastIndexOf(t, dir, image); last != testLast || err != nil {
			t.Fatalf("without mark %d: entry %d, %v", slot, last, err)
		}
	}
}

// TestFilesOfDifferentMoments pairs the files of a server's life in every way. A pair opens only with all that the later
// of its files knew. The exception is a journal that is older within one run and one checkpoint: that pair really existed.
func TestFilesOfDifferentMoments(t *testing.T) {
	t.Parallel()
	type moment struct {
		image map[string][]byte
		last  uint64
	}
	var moments []moment
	s, dir := smallServer(t)
	last := uint64(0)
	record := func() { moments = append(moments, moment{imageOf(t, dir), last}) }
	write := func(count int) {
		for range count {
			last++
			must(t, s.Log.StoreLog(testEntry(last)))
		}
		record()
	}
	reopen := func() {
		var err error
		s, err = openDir(dir)
		must(t, err)
		s.file.newRingBlocks, s.file.spawn = 32, func(run func()) { run() }
	}
	s.file.spawn = func(run func()) { run() }
	must(t, s.SetVote(100, []byte("s2")))
	write(2)
	write(20) // a checkpoint
	write(60) // the ring wraps
	must(t, s.file.abandon())
	reopen()
	write(1)
	must(t, s.Close())
	record()
	reopen()
	write(1)
	must(t, s.Close())
	record()
	const stopped = 4 // the first moment after a clean stop, which has the same log as the one before

	other, _, _ := killedServer(t, false)
	scratch := t.TempDir()
	for i, db := range moments {
		whole := i == stopped || i == len(moments)-1
		for j, journal := range moments {
			got, err := lastIndexOf(t, scratch, map[string][]byte{LogFile: db.image[LogFile], JournalFile: journal.image[JournalFile]})
			switch {
			case err == nil && got == max(db.last, journal.last):
			case errors.Is(err, ErrDamaged) && i != j:
				salvage, err := Inspect(scratch, testID, trusting{})
				if must(t, err); salvage.Complete() {
					t.Errorf("the file of moment %d and the journal of moment %d need no peer: %v", i, j, salvage.Damage)
				}
			default:
				t.Errorf("the file of moment %d and the journal of moment %d end with entry %d: %v", i, j, got, err)
			}
		}
		journal := db.image[JournalFile]
		for name, replacement := range map[string][]byte{
			"missing": nil, "empty": {}, "cut": journal[:len(journal)-blockSize], "foreign": imageOf(t, other)[JournalFile],
		} {
			image := map[string][]byte{LogFile: db.image[LogFile], JournalFile: replacement}
			maps.DeleteFunc(image, func(_ string, content []byte) bool { return content == nil })
			got, err := lastIndexOf(t, scratch, image)
			if whole && (err != nil || got != db.last) {
				t.Errorf("after a clean stop, with a %s journal: entry %d, %v", name, got, err)
			}
			if d, _ := errors.AsType[*Damage](err); !whole && (d == nil || filepath.Base(d.Path) != JournalFile) {
				t.Errorf("moment %d with a %s journal: entry %d, %v", i, name, got, err)
			}
		}
	}
}

// TestJournalOfAnotherCourseIsDamage: a copy of the directory has gone on with other writes.
func TestJournalOfAnotherCourseIsDamage(t *testing.T) {
	t.Parallel()
	dir, _, _ := killedServer(t, false)
	start := imageOf(t, dir)
	course := func(data string) map[string][]byte {
		writeImage(t, dir, start)
		s, err := openDir(dir)
		must(t, err)
		for i := range uint64(2) {
			must(t, s.Log.StoreLog(&raft.Log{Index: testLast + 1 + i, Term: 4, Data: []byte(data)}))
		}
		must(t, s.file.abandon())
		return imageOf(t, dir)
	}
	mixed := map[string][]byte{LogFile: course("one")[LogFile], JournalFile: course("two")[JournalFile]}
	if last, err := lastIndexOf(t, dir, mixed); !errors.Is(err, ErrDamaged) {
		t.Errorf("it ends with entry %d, %v", last, err)
	}
}

func TestRunningJournalIsRewritten(t *testing.T) {
	t.Parallel()
	for name, spoil := range map[string]func(path string) error{
		"truncated": func(path string) error { return os.Truncate(path, 4*blockSize) },
		"removed":   os.Remove,
		"replaced by a copy": func(path string) error {
			content, err := os.ReadFile(path)
			return errors.Join(err, os.Remove(path), os.WriteFile(path, content, 0o600))
		},
		"flipped": func(path string) error {
			content, err := os.ReadFile(path)
			return errors.Join(err, os.WriteFile(path, bytes.Replace(content, []byte("entry"), []byte("Entry"), 1), 0o600))
		},
	} {
		t.Run(name, func(t *testing.T) {
			s, dir := testServer(t)
			must(t, spoil(filepath.Join(dir, JournalFile)))
			if found, err := s.Scrub(t.Context()); err != nil || len(found) != 1 || filepath.Base(found[0].Path) != JournalFile {
				t.Fatalf("found %v, %v", found, err)
			}
			must(t, s.RewriteLog())
			if found, err := s.Scrub(t.Context()); err != nil || len(found) > 0 {
				t.Fatalf("after the repair: %v, %v", found, err)
			}
			must(t, s.SetVote(4, []byte("s2")), s.file.abandon())
			mustBeWhole(t, name, dir)
		})
	}
}

func TestPeekSeesTheJournal(t *testing.T) {
	t.Parallel()
	s, dir := smallServer(t)
	members := func(index uint64, id raft.ServerID) *raft.Log {
		data := raft.EncodeConfiguration(raft.Configuration{Servers: []raft.Server{{ID: id, Address: "s:1"}}})
		return &raft.Log{Index: index, Term: 1, Type: raft.LogConfiguration, Data: data}
	}
	check := func(want raft.ServerID, last uint64) {
		t.Helper()
		id, servers, err := Peek(dir)
		if id != testID || len(servers) != 1 || servers[0].ID != want || err != nil || PeekLast(dir) != last {
			t.Errorf("Peek = %q, %v, %v, and PeekLast = %d; want %s and %d", id, servers, err, PeekLast(dir), want, last)
		}
	}
	must(t, s.Log.StoreLogs([]*raft.Log{members(1, "first"), members(2, "truncated")}), s.Log.DeleteRange(2, 2))
	check("first", 1)
	must(t, s.Log.StoreLogs([]*raft.Log{members(2, "second"), members(3, "third")}))
	check("third", 3)
}

// TestCompactEmptiesTheJournal: an earlier release refuses the file after a crash, and says that this helps.
func TestCompactEmptiesTheJournal(t *testing.T) {
	t.Parallel()
	dir, _, _ := killedServer(t, false)
	owner := func() string {
		db, err := raftboltdb.NewBoltStore(filepath.Join(dir, LogFile))
		must(t, err)
		id, err := db.Get(keyServerID)
		must(t, err, db.Close())
		return string(id)
	}
	if id := owner(); !strings.Contains(id, "shepherd compact") {
		t.Errorf("after a crash the file belongs to %q", id)
	}
	_, _, err := Compact(dir)
	must(t, err)
	ring := imageOf(t, dir)[JournalFile][markBlocks*blockSize:]
	if erased := bytes.Equal(ring, make([]byte, ringBlocks*blockSize)); owner() != testID || !erased {
		t.Errorf("the file belongs to %q, and the journal is erased: %v", owner(), erased)
	}
	mustBeWhole(t, "compacted", dir)
}

func TestLargeValueGoesToBolt(t *testing.T) {
	t.Parallel()
	s, dir := testServer(t)
	key, large := []byte("key"), bytes.Repeat([]byte("large"), 100<<10)
	must(t, s.Stable.Set(key, []byte("small")), s.Stable.Set(key, large))
	if found, err := s.Scrub(t.Context()); err != nil || len(found) > 0 {
		t.Errorf("found %v, %v", found, err)
	}
	must(t, s.file.abandon())
	again, err := openDir(dir)
	must(t, err)
	if value, err := again.Stable.Get(key); !bytes.Equal(value, large) {
		t.Errorf("the value has %d bytes, %v", len(value), err)
	}
	must(t, again.Close())
}

func TestLogTakesNoGap(t *testing.T) {
	t.Parallel()
	s, dir := testServer(t)
	for what, err := range map[string]error{
		"an entry after a gap":  s.file.StoreLog(testEntry(testLast + 2)),
		"a batch with a gap":    s.file.StoreLogs([]*raft.Log{testEntry(testLast + 1), testEntry(testLast + 3)}),
		"a deletion in between": s.file.DeleteRange(12, 14),
	} {
		if err == nil {
			t.Errorf("%s was taken", what)
		}
	}
	must(t, s.file.StoreLogs([]*raft.Log{testEntry(testLast - 1), testEntry(testLast)}), s.file.abandon()) // they replace the end
	mustBeWhole(t, "after the refusals", dir)
}

// TestWritesReadsAndScrubsAtOnce runs real goroutines on a small ring, so that writers wait for checkpoints.
func TestWritesReadsAndScrubsAtOnce(t *testing.T) {
	t.Parallel()
	const last = 400
	s, dir := smallServer(t)
	must(t, s.SetVote(100, []byte("s2")))
	done := make(chan struct{})
	var others sync.WaitGroup
	repeat := func(step func() error) {
		others.Go(func() {
			for {
				select {
				case <-done:
					return
				default:
				}
				if err := step(); err != nil {
					t.Error(err)
					return
				}
			}
		})
	}
	repeat(func() error {
		found, err := s.Scrub(t.Context())
		if len(found) > 0 {
			return found[0]
		}
		return err
	})
	repeat(func() error {
		if first, end := s.file.bounds(); end > first+40 {
			return s.file.DeleteRange(first, end-20)
		}
		return s.file.SetUint64([]byte("key"), 1)
	})
	for i := uint64(1); i <= last; i++ {
		replaced := &raft.Log{Index: i, Term: testEntry(i).Term, Data: make([]byte, 1+i*i%(80<<10))}
		var got raft.Log
		err := errors.Join(s.file.StoreLog(replaced), s.file.StoreLog(testEntry(i)), s.file.GetLog(i, &got))
		if err != nil || !bytes.Equal(got.Data, testEntry(i).Data) {
			t.Errorf("entry %d is %.20q, %v", i, got.Data, err)
			break
		}
	}
	close(done)
	others.Wait()
	must(t, s.file.abandon())
	if got, err := lastIndexOf(t, dir, imageOf(t, dir)); got != last || err != nil {
		t.Errorf("after a kill the log ends with entry %d, %v", got, err)
	}
}
