package storage

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// failReads runs a job, and fails each of its reads that touches a block of the journal.
func failReads(t *testing.T, th *thread, dir string, bad uint64, job func()) (failed int) {
	for th.start(job); th.call != nil; {
		c := th.call
		path, err := os.Readlink(fmt.Sprint("/proc/self/fd/", int32(c.args[0])))
		must(t, err)
		touches := c.args[3] < (bad+1)*blockSize && c.args[3]+c.args[2] > bad*blockSize
		if c.number == unix.SYS_PREAD64 && path == filepath.Join(dir, JournalFile) && touches {
			failed++
			th.resume(0, unix.EIO)
			continue
		}
		n, _, errno := unix.Syscall6(uintptr(c.number), uintptr(c.args[0]), uintptr(c.args[1]), uintptr(c.args[2]), uintptr(c.args[3]), 0, 0)
		th.resume(max(int(n), 0), errno)
	}
	return failed
}

// TestUnreadableBlockIsAGarbledOne fails the reads of each block. Only that of a record which counts needs a peer.
func TestUnreadableBlockIsAGarbledOne(t *testing.T) {
	t.Parallel()
	th := newThreadFor(t, unix.SYS_PREAD64, unix.SYS_FSYNC)
	peer, _ := testServer(t)
	dir, from, to := killedServer(t, false)
	whole := imageOf(t, dir)
	for block := range markBlocks + to.Block + 3 {
		writeImage(t, dir, whole)
		what := fmt.Sprint("block ", block)
		var salvage *Salvage
		var s *Files
		var errInspect, errOpen error
		failed := failReads(t, th, dir, block, func() {
			salvage, errInspect = Inspect(dir, testID, trusting{})
			s, errOpen = openDir(dir)
		})
		if must(t, errInspect); failed == 0 {
			t.Fatalf("%s: no read has failed", what)
		}
		switch needed := block >= markBlocks+from.Block && block < markBlocks+to.Block; {
		case needed && errors.Is(errOpen, ErrDamaged):
			must(t, salvage.Fill(peer), salvage.Rebuild())
		case !needed && errOpen == nil && len(salvage.Damage) == 0:
			var found []*Damage
			var err error
			if failReads(t, th, dir, block, func() { found, err = s.Scrub(t.Context()) }); len(found) > 0 || err != nil {
				t.Errorf("%s: the scrub finds %v, %v", what, found, err)
			}
			must(t, s.file.abandon())
		default:
			t.Fatalf("%s: Open returns %v, and Inspect finds %v", what, errOpen, salvage.Damage)
		}
		mustBeWhole(t, what, dir)
	}
}

// watched runs jobs on a simulated disk, and counts their calls.
type watched struct {
	*simDisk
	thread *thread
	syncs  int
	writes map[string]int // by the name of the file, with those that fail
	now    atomic.Int64   // the time of the open files, in nanoseconds; their thread reads it
	before func()         // if set, it is called before each call
}

func watch(t *testing.T, image map[string][]byte) *watched {
	w := &watched{simDisk: &simDisk{t: t, rand: rand.New(rand.NewPCG(1, 0)), dir: t.TempDir()}, thread: newThread(t), writes: map[string]int{}}
	w.mount(image)
	t.Cleanup(w.unmount)
	return w
}

func (w *watched) run(job func() error) (err error) {
	for w.thread.start(func() { err = job() }); w.thread.call != nil; w.thread.resume(w.execute(w.thread.call)) {
		if w.before != nil {
			w.before()
		}
		switch c := w.thread.call; {
		case c.isSync():
			w.syncs++
		case c.number == unix.SYS_PWRITE64 && w.fileOf(c) == w.journal():
			w.writes[JournalFile]++
		case c.number == unix.SYS_PWRITE64:
			w.writes[LogFile]++
		}
	}
	return err
}

// open returns files whose checkpoints run within their writes.
func (w *watched) open() (s *Files) {
	must(w.t, w.run(func() (err error) {
		s, err = openDir(w.dir)
		return err
	}))
	s.file.spawn = func(run func()) { run() }
	s.file.now = func() time.Time { return time.Unix(0, w.now.Load()) }
	w.t.Cleanup(func() { must(w.t, s.file.abandon()) })
	return s
}

func (w *watched) append(s *Files, size int) error {
	_, last := s.file.bounds()
	return w.run(func() error { return s.file.StoreLog(&raft.Log{Index: last + 1, Term: 1, Data: make([]byte, size)}) })
}

// TestStartWritesNoSoundRecordAgain: after a power cut the last record is often acknowledged, but has no mark.
func TestStartWritesNoSoundRecordAgain(t *testing.T) {
	t.Parallel()
	image, end := killedAfter(t, 3, 100)
	forgetNewestMark(image[JournalFile], end)
	w := watch(t, image)
	w.before = func() {
		if c := w.thread.call; c.number == unix.SYS_PWRITE64 && w.fileOf(c) == w.journal() && c.args[3] >= markBlocks*blockSize {
			t.Errorf("the start writes to block %d", c.args[3]/blockSize)
		}
	}
	if last, _ := w.open().End(); last != 3 {
		t.Errorf("the log ends with entry %d", last)
	}
}

// TestPowerCutAtAStartWithoutMarks: no image of that start may pass for a current log.
func TestPowerCutAtAStartWithoutMarks(t *testing.T) {
	t.Parallel()
	image, _ := killedAfter(t, 3, 100)
	clear(image[JournalFile][:markBlocks*blockSize])
	w := watch(t, image)
	w.before = func() {
		for range 20 {
			stored, _, err := replayImage(w.powerCut())
			if err != nil && !errors.Is(err, ErrDamaged) || err == nil && (stored.last != 3 || stored.number(keyMayBeOld) == 0) {
				t.Errorf("a power cut leaves %+v, %v", stored, err)
			}
		}
	}
	w.open()
	w.before()
}

// TestRingLastsOnAFullDisk writes until bbolt's disk and the ring are both full.
func TestRingLastsOnAFullDisk(t *testing.T) {
	t.Parallel()
	w := watch(t, map[string][]byte{LogFile: plainLog(t)})
	s := w.open()
	must(t, w.append(s, 3000))
	w.space = noNewPages
	attempts, taken := 0, 0
	s.file.spawn = func(run func()) {
		attempts++
		run()
	}
	for ; w.append(s, 3000) == nil; taken++ {
		if taken != ringBlocks*3/4 {
			continue
		}
		if err := w.append(s, 10000); !errors.Is(err, syscall.ENOSPC) {
			t.Errorf("a record of three blocks: %v", err)
		}
	}
	if taken != ringBlocks*15/16 || attempts > 8 {
		t.Errorf("the ring took %d entries, with %d checkpoints that failed", taken, attempts)
	}
	must(t, w.run(func() error { return s.SetVote(2, []byte("s2")) }), w.run(func() error { return s.file.DeleteRange(1, 10) }))
	w.space = ample
	must(t, w.append(s, 10000))
}

// TestRefusedAppendsShareOneAttempt: each call takes as long as the walk of a large file.
func TestRefusedAppendsShareOneAttempt(t *testing.T) {
	t.Parallel()
	w := watch(t, map[string][]byte{LogFile: plainLog(t)})
	s := w.open()
	must(t, w.append(s, 3000))
	w.space = noNewPages
	for w.append(s, 3000) == nil {
		if _, last := s.file.bounds(); last > ringBlocks {
			t.Fatal("the ring does not fill")
		}
	}
	w.before = func() { w.now.Add(int64(slowAttempt)) }
	wantAttempts := func(when string, want int) {
		t.Helper()
		attempts := 0
		for _, size := range []int{3000, 10000, 3 << 20, 3000} {
			before := w.writes[LogFile]
			if err := w.append(s, size); !errors.Is(err, syscall.ENOSPC) {
				t.Fatalf("%s, %d bytes: %v", when, size, err)
			}
			attempts += min(w.writes[LogFile]-before, 1)
		}
		if attempts != want {
			t.Errorf("%s, %d appends have reached bbolt, want %d", when, attempts, want)
		}
	}
	wantAttempts("at first", 1)
	must(t, w.run(func() error { return s.SetVote(2, []byte("s2")) }))
	wantAttempts("after a vote", 0)
	must(t, w.run(func() error { return s.file.DeleteRange(1, 1) }))
	wantAttempts("after a deletion", 1)
	w.space = ample
	w.now.Add(int64(time.Hour))
	must(t, w.append(s, 10000))
}

// TestFullDiskNeedsNoJournal starts with a compacted log, and no journal.
func TestFullDiskNeedsNoJournal(t *testing.T) {
	t.Parallel()
	image, _ := killedAfter(t, 30, 3000)
	dir := t.TempDir()
	writeImage(t, dir, image)
	_, _, err := Compact(dir)
	must(t, err)
	compacted, err := os.ReadFile(filepath.Join(dir, LogFile))
	must(t, err)
	w := watch(t, map[string][]byte{LogFile: compacted})
	w.space = noNewPages
	s := w.open()
	must(t, w.run(func() error { return s.SetVote(5, []byte("s3")) }), w.append(s, 100), w.append(s, 100))
	got, err := readImage(w.powerCut())
	if err != nil || len(got.entries) != 32 || !bytes.Equal(got.values[keyCandidate], []byte("s3")) {
		t.Errorf("after a power cut: %v, %v", got, err)
	}
	if w.journal() != nil || w.writes[JournalFile] != 1 {
		t.Errorf("the journal was tried %d times, and is left: %v", w.writes[JournalFile], w.journal() != nil)
	}

	w.space = ample
	s.file.nextJournalAt = time.Now()
	must(t, w.append(s, 100))
	w.syncs = 0
	if must(t, w.append(s, 100)); w.syncs != 1 {
		t.Errorf("with space, a write takes %d syncs", w.syncs)
	}
}

// TestCatchUpTakesFewSyncs counts a start and 40 MB of entries, with the growth of bbolt's file.
// It leaves 10 of a catch-up's 50 syncs to the rest of the server. The first batch is Raft's own request.
func TestCatchUpTakesFewSyncs(t *testing.T) {
	t.Parallel()
	for _, entrySize := range []int{3 << 10, 4 << 10, 100 << 10} {
		if syncs := syncsOfACatchUp(t, entrySize); syncs > 40 {
			t.Errorf("entries of %d bytes take %d syncs", entrySize, syncs)
		} else {
			t.Logf("entries of %d bytes take %d syncs", entrySize, syncs)
		}
	}
}

func syncsOfACatchUp(t *testing.T, entrySize int) int {
	const total, raftEntries = 40e6, 512
	s, dir := testServer(t)
	must(t, s.Close())
	var err error
	catchUp := func() {
		if s, err = openDir(dir); err != nil {
			return
		}
		s.file.spawn = func(run func()) { run() }
		var batch []*raft.Log
		data := make([]byte, entrySize)
		for index, sent := uint64(testLast+1), 0; sent < total && err == nil; index++ {
			batch, sent = append(batch, &raft.Log{Index: index, Term: 4, Data: data}), sent+entrySize
			if len(batch)*entrySize >= CatchUpBatchBytes || sent >= total || index == testLast+raftEntries {
				err, batch = s.file.StoreLogs(batch), nil
			}
		}
		err = errors.Join(err, s.file.abandon())
	}
	syncs, th := 0, newThreadFor(t, unix.SYS_FSYNC, unix.SYS_FDATASYNC)
	for th.start(catchUp); th.call != nil; th.resume(0, 0) {
		syncs++
	}
	must(t, err)
	return syncs
}

// TestReserveHoldsOnBtrfs lets another program fill the file system. The journal is one that an earlier release has made.
//
//gate:optional the kernel may lack Btrfs
func TestReserveHoldsOnBtrfs(t *testing.T) {
	testenv.Long(t)
	testenv.Root(t)
	programs := testenv.Fetched(t, "btrfs")
	testenv.Program(t, "mount")
	if known, err := os.ReadFile("/proc/filesystems"); err != nil || !bytes.Contains(known, []byte("btrfs")) {
		t.Skip("the kernel lacks Btrfs")
	}
	device, dir := filepath.Join(t.TempDir(), "device"), t.TempDir()
	must(t, os.WriteFile(device, nil, 0o600), os.Truncate(device, 256<<20))
	mkfs := []string{"env", "LD_LIBRARY_PATH=" + filepath.Join(programs, "lib"), filepath.Join(programs, "mkfs.btrfs"), device}
	for _, command := range [][]string{mkfs, {"mount", "-o", "loop", device, dir}} {
		if out, err := exec.Command(command[0], command[1:]...).CombinedOutput(); err != nil {
			t.Fatalf("%v: %v: %s", command, err, out)
		}
	}
	defer func() { must(t, unix.Unmount(dir, unix.MNT_DETACH)) }()
	must(t, os.WriteFile(filepath.Join(dir, JournalFile), make([]byte, largestJournal), 0o600))
	s, err := openDir(dir)
	must(t, err, s.SetVote(100, []byte("s2")))
	filler, err := os.Create(filepath.Join(dir, "filler"))
	must(t, err)
	defer func() { must(t, filler.Close()) }()
	const count = 900
	for index := uint64(1); index <= count; index++ {
		for _, size := range []int{1 << 20, blockSize} { // it takes each block that becomes free
			for err = nil; err == nil && index%100 == 1; {
				_, err = filler.Write(make([]byte, size))
			}
		}
		if err := s.Log.StoreLog(testEntry(index)); err != nil {
			t.Errorf("entry %d: %v", index, err)
			break
		}
	}
	must(t, s.file.abandon())
	if last := PeekLast(dir); last != count {
		t.Errorf("after a kill the log ends with entry %d", last)
	}
}
