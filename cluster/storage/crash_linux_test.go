package storage

import (
	"bytes"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/hashicorp/raft"
	raftboltdb "github.com/hashicorp/raft-boltdb/v2"
)

var (
	seeds     = flag.Int("seeds", 40, "TestPowerCutAtEveryCall runs so many seeds")
	firstSeed = flag.Int("first", 1, "the first of them")
)

// TestPowerCutAtEveryCall runs random operations on the real files, beside checkpoints. Before each write and each sync,
// and after each operation, it reads what a power cut may leave: that must be all that was acknowledged, and never
// count as damage. Syncs fail, the disk fills, and now and then the process is killed or the power really is cut.
// A seed decides all but bbolt's choice among its free pages.
//
//gate:norace only one goroutine runs at a time
//gate:proves power-cut
//gate:slow
func TestPowerCutAtEveryCall(t *testing.T) {
	t.Parallel()
	front, back, seen := newThread(t), newThread(t), map[string]int{}
	dir := t.TempDir()
	plain := plainLog(t)
	for seed := *firstSeed; seed < *firstSeed+*seeds; seed++ {
		random := rand.New(rand.NewPCG(uint64(seed), 0))
		c := &crashRun{t: t, seed: seed, rand: random, front: front, back: back, seen: seen, disk: &simDisk{t: t, rand: random, dir: dir}}
		c.run(plain)
	}
	t.Log(seen)
	for _, event := range []string{
		"kill", "power cut", "failed sync", "refused", "write during a checkpoint", "large", "rewrite", "close",
		"write without a journal", "both marks torn", "neighbour torn",
	} {
		if seen[event] == 0 && *seeds >= 40 {
			t.Errorf("no seed had a %s", event)
		}
	}
}

// plainLog returns the file of a new server, as a release without a journal writes it.
func plainLog(t *testing.T) []byte {
	path := filepath.Join(t.TempDir(), LogFile)
	db, err := raftboltdb.NewBoltStore(path)
	must(t, err)
	must(t, db.Set(keyServerID, []byte(testID)), db.SetUint64([]byte(KeyTerm), 1), db.Close())
	content, err := os.ReadFile(path)
	must(t, err)
	return content
}

// contents is what a log holds. It is never changed in place.
type contents struct {
	entries []*raft.Log
	values  map[string][]byte // without trailers
}

func (c contents) equal(other contents) bool {
	sameEntry := func(a, b *raft.Log) bool {
		return a.Index == b.Index && a.Term == b.Term && bytes.Equal(a.Data, b.Data)
	}
	return slices.EqualFunc(c.entries, other.entries, sameEntry) && maps.EqualFunc(c.values, other.values, bytes.Equal)
}

func (c contents) with(values map[string][]byte) contents {
	c.values = maps.Clone(c.values)
	maps.Copy(c.values, values)
	return c
}

func (c contents) String() (text string) {
	for _, e := range c.entries {
		text += fmt.Sprintf("%d:%.6s ", e.Index, e.Data)
	}
	return text + fmt.Sprintf("%q", c.values)
}

// collectContents reads a state through a function.
func collectContents(s *logState, read func(uint64, *raft.Log) error) (c contents, err error) {
	c.values = map[string][]byte{}
	for key, stored := range s.values {
		if c.values[key], err = checkValue(key, stored); err != nil {
			return c, err
		}
	}
	for index := s.first; s.has(index); index++ {
		e := new(raft.Log)
		if err := read(index, e); err != nil {
			return c, fmt.Errorf("entry %d: %w", index, err)
		}
		c.entries = append(c.entries, e)
	}
	return c, nil
}

// replayImage reads files in memory, with the code that Open uses. It also returns bbolt's entries.
func replayImage(image map[string][]byte) (*storedLog, map[uint64][]byte, error) {
	inBolt := map[uint64][]byte{}
	b := &boltFile{visit: func(index uint64, stored []byte) { inBolt[index] = stored }}
	if err := b.checkContent(bytes.NewReader(image[LogFile]), int64(len(image[LogFile]))); err != nil {
		return nil, nil, err
	}
	stored, err := replay(b, journalSource{path: JournalFile, read: func(name string) ([]byte, error) {
		if content, exists := image[name]; exists {
			return content, nil
		}
		return nil, fs.ErrNotExist
	}})
	return stored, inBolt, errors.Join(err, stored.damage)
}

func readImage(image map[string][]byte) (contents, error) {
	stored, inBolt, err := replayImage(image)
	if err != nil {
		return contents{}, err
	}
	return collectContents(&stored.logState, func(index uint64, e *raft.Log) error {
		if journaled := stored.entries[index]; journaled != nil {
			*e = *journaled
		} else if err := decodeMsgpack(inBolt[index], e); err != nil {
			return err
		}
		return checkEntry(index, e, nil)
	})
}

// crashRun is one seed.
type crashRun struct {
	t           *testing.T
	seed        int
	rand        *rand.Rand
	front, back *thread // for operations, and for checkpoints in the background
	disk        *simDisk
	seen        map[string]int
	trace       []string

	files      *Files // nil while the process is down
	checkpoint func() // one that was started, and has not run yet
	crashes    float64
	faultless  bool // nothing has failed or crashed, so the journal has no remains of a torn record
	serial     int
	acked      contents
	maybe      []contents // results of the operation in flight, and of failed ones since the last acknowledgement
}

// operation is a call to the log.
type operation struct {
	name   string
	result contents
	run    func() error
	writes bool // it changes the contents
	quick  bool // it needs no checkpoint, so it must take one sync
}

func (c *crashRun) fail(format string, args ...any) {
	c.t.Helper()
	c.stopProcess()
	c.t.Fatalf("seed %d: %s\nacknowledged: %v\nin doubt: %v\n%s", c.seed, fmt.Sprintf(format, args...), c.acked, c.maybe,
		strings.Join(c.trace, "\n"))
}

func (c *crashRun) note(event string) {
	c.seen[event]++
	c.trace = append(c.trace, event)
}

func (c *crashRun) run(plain []byte) {
	c.disk.mount(map[string][]byte{LogFile: plain})
	defer c.disk.unmount()
	c.acked = contents{values: map[string][]byte{string(keyServerID): []byte(testID), KeyTerm: number(1)}}
	c.crashes = []float64{0, 0.01, 0.04}[c.rand.IntN(3)]
	failSyncs := []float64{0, 0.05, 0.3}[c.rand.IntN(3)]
	c.disk.garbles = failSyncs == 0 // noise in one mark, a failed sync of its repair and noise in the other are damage
	fills := c.rand.IntN(2) == 0
	c.faultless = c.crashes == 0 && failSyncs == 0 && !fills
	for range 40 {
		if c.rand.IntN(4) == 0 {
			c.disk.failSyncs = failSyncs * float64(c.rand.IntN(2))
		}
		if fills && c.rand.IntN(6) == 0 {
			c.disk.space = []space{ample, ample, noNewPages, noNewPages, noWrites}[c.rand.IntN(5)]
		}
		if c.files == nil {
			c.open()
			continue
		}
		if c.rand.IntN(4) == 0 {
			c.files.file.nextJournalAt = time.Time{} // a minute has passed
		}
		op := c.pick()
		if c.do(op) && op.name == "close" && fills {
			c.loseJournal()
		}
	}
	c.finish()
}

// loseJournal removes the journal after a clean stop, as an administrator may, and fills the disk.
func (c *crashRun) loseJournal() {
	c.note("the journal is removed")
	image := c.disk.powerCut()
	if stored, _, err := replayImage(image); err != nil || stored.inUse {
		return // the file's last transaction has failed, and may be on the disk
	}
	delete(image, JournalFile)
	c.disk.mount(image)
	c.disk.space = noNewPages
}

// finish ends the faults. The log must then take a write and stop cleanly, and bbolt alone must have everything.
func (c *crashRun) finish() {
	c.crashes, c.disk.failSyncs, c.disk.space = 0, 0, ample
	c.awaitCheckpoint()
	if c.files == nil {
		c.open()
	}
	if c.files == nil || !c.do(c.appendOf(2, 3000)) || !c.do(c.closing()) {
		c.fail("it does not work again after the faults")
	}
	image := c.disk.powerCut()
	delete(image, JournalFile)
	if got, err := readImage(image); err != nil || !got.equal(c.acked) {
		c.fail("after a clean stop bbolt has %v, %v", got, err)
	}
}

func (c *crashRun) open() {
	c.note("open")
	var files *Files
	var err error
	c.front.start(func() { files, err = openDir(c.disk.dir) })
	_, crashed := c.drive(func() {
		if err == nil {
			c.files = files
		}
	})
	if errors.Is(err, ErrDamaged) {
		c.fail("open: %v", err)
	}
	if crashed || err != nil {
		return
	}
	c.files.file.newRingBlocks = 16
	c.files.file.now = func() time.Time { return time.Time{} } // the machine's load must decide nothing
	c.files.file.spawn = func(run func()) { c.checkpoint = run }
	got := c.readOpenLog()
	if !got.equal(c.acked) {
		c.mustAllow("after a start", got)
		c.acked, c.maybe = got, nil // the server now tells others that it has this
	}
	c.checkPowerCut()
}

func (c *crashRun) readOpenLog() contents {
	got, err := collectContents(&c.files.file.state, c.files.file.GetLog)
	if err != nil {
		c.fail("read: %v", err)
	}
	return got
}

func (c *crashRun) mustAllow(when string, got contents) {
	if !got.equal(c.acked) && !slices.ContainsFunc(c.maybe, got.equal) {
		c.fail("%s the log has %v", when, got)
	}
}

func (c *crashRun) checkPowerCut() {
	c.seen["images"]++
	image := c.disk.powerCut()
	got, err := readImage(image)
	if err != nil {
		c.fail("after a power cut: %v", err)
	}
	c.mustAllow("after a power cut", got)
	c.checkTornFlashPage(image)
}

// checkTornFlashPage destroys the neighbour of a block in flight too. That may be damage, but only if the neighbour is
// needed. It never hides a record that a mark names, unless it takes the marks and the log then counts as old.
func (c *crashRun) checkTornFlashPage(image map[string][]byte) {
	torn, block := c.disk.tearFlashPage(image[JournalFile])
	if torn == nil {
		return
	}
	intact, _, _ := replayImage(image) // the caller has read it
	if !intact.inUse {
		return
	}
	got, _, err := replayImage(map[string][]byte{LogFile: image[LogFile], JournalFile: torn})
	if err != nil && !errors.Is(err, ErrDamaged) {
		c.fail("with block %d and its neighbour torn: %v", block, err)
	}
	if block < markBlocks {
		c.seen["both marks torn"]++
		onlyAMark := len(c.disk.journal().pending) == 1
		if err != nil && c.faultless && onlyAMark && intact.end.Block > 0 {
			c.fail("without its marks, a journal of sound records is damaged: %v", err)
		}
		if err == nil && (got.end != intact.end || got.number(keyMayBeOld) == 0) {
			c.fail("without its marks the journal ends at %+v, and has the values %q", got.end, got.values)
		}
		return
	}
	c.seen["neighbour torn"]++
	needed := false
	for at := intact.base.Block; at < intact.end.Block; at++ {
		needed = needed || (markBlocks+at%intact.mark.RingBlocks)/2 == block/2
	}
	checkpointUnmarked := intact.mark.Sequence < intact.base.Sequence
	switch {
	case err == nil && got.end.Sequence < intact.mark.Sequence:
		c.fail("with block %d and its neighbour torn, record %d is dropped", block, got.end.Sequence+1)
	case !needed && !checkpointUnmarked && (err != nil || got.end != intact.end):
		c.fail("no record needs block %d or its neighbour, but: %v", block, err)
	}
}

// do runs an operation, and reports whether it has succeeded.
func (c *crashRun) do(op operation) bool {
	if !op.quick && !c.awaitCheckpoint() {
		return false
	}
	if c.back.call != nil {
		c.note("write during a checkpoint")
	}
	c.note(op.name)
	c.maybe = append(c.maybe, op.result)
	var err error
	c.front.start(func() { err = op.run() })
	syncs, crashed := c.drive(func() {})
	refusal, _ := errors.AsType[*fs.PathError](err)
	switch {
	case crashed:
		return false
	case errors.Is(err, ErrDamaged):
		c.fail("%v", err)
	case err == nil && op.quick && syncs != 1:
		c.fail("the write took %d syncs", syncs)
	case err == nil && op.writes:
		c.acked, c.maybe = op.result, nil
	case refusal != nil && refusal.Op == "write" && errors.Is(err, syscall.ENOSPC):
		c.note("refused") // the client is told so, and therefore it must never appear
		c.maybe = c.maybe[:len(c.maybe)-1]
	}
	if c.files != nil && op.writes && !c.files.file.inUse {
		c.noteDirectWrite(op, err)
	}
	c.checkPowerCut()
	if op.name == "close" {
		c.files = nil
	}
	readable := c.back.call == nil || c.back.call.isSync() // bbolt holds a lock while it writes a meta page
	if c.files != nil && readable && !c.readOpenLog().equal(c.acked) {
		c.fail("the open log has %v", c.readOpenLog())
	}
	return err == nil
}

// noteDirectWrite follows a write without a journal. A deletion whose sync has failed may already show.
func (c *crashRun) noteDirectWrite(op operation, err error) {
	deletes := len(op.result.entries) < len(c.acked.entries)
	switch {
	case err == nil:
		c.note("write without a journal")
	case deletes && errors.Is(err, syscall.EIO) && c.readOpenLog().equal(op.result):
		c.maybe = append(c.maybe, c.acked)
		c.acked = op.result
	}
}

// drive runs the front thread's job to its end, and some of the checkpoint. ended is called before a crash is carried out.
func (c *crashRun) drive(ended func()) (syncs int, crashed bool) {
	for c.front.call != nil {
		th := c.front
		if c.back.call != nil && c.rand.IntN(3) > 0 {
			th = c.back
		} else if th.call.isSync() {
			syncs++
		}
		if !c.step(th, ended) {
			return syncs, true
		}
	}
	ended()
	if c.checkpoint != nil && c.back.call == nil {
		run := c.checkpoint
		c.checkpoint = nil
		c.back.start(run)
	}
	return syncs, false
}

// awaitCheckpoint reports false after a crash.
func (c *crashRun) awaitCheckpoint() bool {
	for c.back.call != nil {
		if !c.step(c.back, func() {}) {
			return false
		}
	}
	return true
}

// step makes one call, or crashes before it and reports false.
func (c *crashRun) step(th *thread, ended func()) bool {
	c.checkPowerCut()
	if c.rand.Float64() >= c.crashes {
		result, errno := c.disk.execute(th.call)
		if errno == syscall.EIO {
			c.note("failed sync")
		}
		th.resume(result, errno)
		return true
	}
	image := c.disk.powerCut()
	c.failCalls()
	ended()
	c.stopProcess()
	if c.rand.IntN(2) == 0 {
		c.note("kill")
	} else {
		c.note("power cut")
		c.disk.mount(image)
	}
	return false
}

// failCalls lets the jobs end without any effect on the files.
func (c *crashRun) failCalls() {
	for c.back.call != nil || c.front.call != nil || c.checkpoint != nil {
		switch {
		case c.back.call != nil:
			c.back.resume(0, syscall.EIO)
		case c.front.call != nil:
			c.front.resume(0, syscall.EIO)
		default:
			run := c.checkpoint
			c.checkpoint = nil
			c.back.start(run)
		}
	}
}

func (c *crashRun) stopProcess() {
	c.failCalls()
	if c.files != nil {
		must(c.t, c.files.file.abandon())
	}
	c.files = nil
}

func (c *crashRun) pick() operation {
	f, entries := c.files.file, c.acked.entries
	switch n := c.rand.IntN(100); {
	case n < 35:
		return c.appendOf(1+c.rand.IntN(3), 100)
	case n < 47:
		return c.appendOf(1+c.rand.IntN(3), 1000+c.rand.IntN(6000))
	case n < 53:
		op := c.appendOf(2, 17000)
		op.name = "large"
		return op
	case n < 64 && len(entries) > 0:
		keep := c.rand.IntN(len(entries))
		return c.deletion("truncate", entries[keep:], entries[:keep])
	case n < 75 && len(entries) > 0:
		cut := 1 + c.rand.IntN(len(entries))
		return c.deletion("compact", entries[:cut], entries[cut:])
	case n < 84:
		c.serial++
		term, candidate := uint64(c.serial+1), fmt.Append(nil, "s", c.serial)
		result := c.acked.with(map[string][]byte{KeyTerm: number(term), keyVoteTerm: number(term), keyCandidate: candidate})
		return c.write("vote", setValues, 100, result, func() error { return c.files.SetVote(term, candidate) })
	case n < 90:
		c.serial++
		value := fmt.Append(nil, c.serial)
		result := c.acked.with(map[string][]byte{"key": value})
		return c.write("set", setValues, 100, result, func() error { return f.Set([]byte("key"), value) })
	case n < 94:
		return operation{name: "scrub", result: c.acked, run: func() error { return errors.Join(f.scrubVotes(), f.scrubJournal(true)) }}
	case n < 96:
		return operation{name: "rewrite", result: c.acked, run: c.files.RewriteLog}
	}
	return c.closing()
}

func (c *crashRun) closing() operation {
	return operation{name: "close", result: c.acked, run: c.files.Close}
}

func (c *crashRun) write(name string, kind changeKind, size int, result contents, run func() error) operation {
	f, blocks := c.files.file, blocksFor(size)
	quick := f.written && blocks <= f.journal.blocks/2 && f.hasRoom(kind, blocks)
	return operation{name: name, result: result, run: run, writes: true, quick: quick}
}

func (c *crashRun) appendOf(count, size int) operation {
	next := uint64(1 + c.rand.IntN(20))
	if n := len(c.acked.entries); n > 0 {
		next = c.acked.entries[n-1].Index + 1
	}
	var added []*raft.Log
	for i := range uint64(count) {
		c.serial++
		added = append(added, &raft.Log{Index: next + i, Term: 1, Data: bytes.Repeat(fmt.Appendf(nil, "%04d ", c.serial), size/5)})
	}
	result := contents{slices.Concat(c.acked.entries, added), c.acked.values}
	f, bodySize := c.files.file, (&change{entries: withTrailers(added)}).bodySize()
	return c.write("append", appendEntries, bodySize, result, func() error { return f.StoreLogs(added) })
}

func (c *crashRun) deletion(name string, deleted, kept []*raft.Log) operation {
	f, from, to := c.files.file, deleted[0].Index, deleted[len(deleted)-1].Index
	return c.write(name, deleteEntries, 0, contents{kept, c.acked.values}, func() error { return f.DeleteRange(from, to) })
}

// TestWriteTakesOneSync holds a checkpoint at each of its calls, and writes meanwhile. The journal has its real size.
func TestWriteTakesOneSync(t *testing.T) {
	t.Parallel()
	front, back := newThread(t), newThread(t)
	disk := &simDisk{t: t, rand: rand.New(rand.NewPCG(1, 0)), dir: t.TempDir()}
	disk.mount(nil)
	defer disk.unmount()
	s, err := openDir(disk.dir)
	must(t, err)
	var checkpoint func()
	s.file.spawn = func(run func()) { checkpoint = run }
	write := func(what string, run func() error) {
		syncs := 0
		for front.start(func() { err = run() }); front.call != nil; {
			if front.call.isSync() {
				syncs++
				front.resume(0, 0)
			} else {
				front.resume(disk.execute(front.call))
			}
		}
		if err != nil || syncs != 1 {
			t.Fatalf("%s took %d syncs: %v", what, syncs, err)
		}
	}
	index, during := uint64(0), 0
	appendOne := func() error { index++; return s.Log.StoreLog(testEntry(index)) }
	write("a vote", func() error { return s.SetVote(1000, []byte("s2")) })
	for range 3 { // the ring wraps
		for checkpoint = nil; checkpoint == nil; {
			write("an entry", appendOne)
		}
		for back.start(checkpoint); back.call != nil; back.resume(disk.execute(back.call)) {
			write("an entry during a checkpoint", appendOne)
			during++
		}
	}
	if during < 12 || index < ringBlocks {
		t.Errorf("%d of %d writes came during checkpoints", during, index)
	}
	must(t, s.Close())
}
