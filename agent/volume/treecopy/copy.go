// Package treecopy copies directory trees as they were at one instant, while programs write to them.
//
// It is the pre-copy algorithm of live migration. Passes over the running trees copy the files, and a
// last pass, for which the writers are paused, copies what has changed. A pass clones a changed file
// if the file system has reflinks. Otherwise it reads the whole file, and writes the blocks whose
// hashes differ. No kernel interface lists the changed blocks, so that read bounds the pause.
//
// A pass skips a file only if its ctime proves it unchanged. That needs three precautions:
//
//   - A write sets the ctime when it begins. So each pass starts with a momentary pause, which ends
//     the system calls in flight, and relies only on ctimes from before that barrier.
//   - Writes within one clock tick get the same ctime. So the ctime must be older by settleTime.
//   - A store to a mapped page sets the ctime only if the page is clean. So the file is flushed
//     before it is read. File systems that are not known to work in this way get no skipping.
//
// The last pass also checks that no ctime lies within the pause, which finds writers that were not paused.
//
// Copy stages every file. Serve stages only those that are changing; see serve.go.
// Both keep the list of files in memory. A Sender keeps a copy on another node up to date; see send.go.
//
// The trees are untrusted: no symlink is followed, no mount is entered, and only directories and
// regular files are opened. Contents are staged by inode, and get their names after the pause.
// So a rename costs nothing, and hard links stay.
package treecopy

import (
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"os"
	"path/filepath"
	"runtime"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/host/hostmemory"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/api/base/input"
)

var (
	// ErrTooSlow is returned if the last pass does not fit into the pause.
	ErrTooSlow = errors.New("the changed files cannot be read within the pause limit")
	// ErrChanged is returned if a file changed during each of several pauses.
	ErrChanged = errors.New("changed while the writers were paused")
	// ErrNoSpace is returned if the copy needs more than Request.Spare.
	ErrNoSpace = errors.New("not enough free disk space")
	// ErrTooLarge is returned for a tree with too many files, too long paths or too large holes.
	ErrTooLarge = errors.New("too large to copy")
)

const (
	// settleTime covers timestamps of whole seconds, and asynchronous writes that outlast a barrier.
	settleTime = 2 * time.Second
	// maxPasses limits the passes before the pause. They end sooner if one takes less than shortPass.
	maxPasses, shortPass = 4, 50 * time.Millisecond
	// maxPauses limits the last passes. A container that starts during one spoils it.
	maxPauses  = 3
	maxReaders = 8
)

// Tree is a directory to copy. Target must not exist.
type Tree struct{ Source, Target string }

// Request describes one copy.
type Request struct {
	Trees []Tree
	// Dir is an empty private directory on the targets' file system. The caller removes it, and
	// after an error also the targets.
	Dir string
	// Pause returns when all writers have stopped. They run again when ctx ends, at the latest.
	// resume returns how long they were paused, and fails if they may have run meanwhile.
	Pause func(ctx context.Context) (resume func() (time.Duration, error), err error)
	// Peers, if set, aligns the last pass with those of other nodes.
	Peers Peers
	// PauseLimit limits each pause.
	PauseLimit time.Duration
	// Spare returns how much more the copy may take of its file system.
	Spare func() (tree.Usage, error)
	// Ask, if set, makes room for what exceeds Spare and cannot be left out. Otherwise it returns ErrNoSpace.
	Ask func(more tree.Usage) error
	// Progress, if set, gets the bytes that the first pass has read, and an estimate of their total.
	Progress func(done, total int64)
}

// Peers stands for the copies on other nodes that should show the same instant.
type Peers interface {
	// Await returns when the last pass may begin. trial is how long that will probably take.
	// catchUp repeats the passes before it, and returns a new trial.
	Await(ctx context.Context, trial time.Duration, catchUp func() (time.Duration, error)) error
	// Pause replaces Request.Pause for the last pass.
	Pause(ctx context.Context) (resume func() (time.Duration, error), err error)
}

// Result describes a consistent copy.
type Result struct {
	// Time is the instant that the copy shows.
	Time time.Time
	// Pause is the longest pause.
	Pause time.Duration
	// Read is how many bytes were read during the last pause.
	Read int64
}

// copier is the state of one Copy or Serve.
type copier struct {
	Request
	sources     []*source
	hash        func([]byte) uint64
	blockSize   int64
	total       int64 // bytes, an estimate
	canClone    bool
	settleTime  time.Duration
	memoryLimit int64 // of the list of files
	lastObject  int
	garbage     []int // objects to remove after the pass
	result      Result
	// listOnly says that passes stage nothing.
	listOnly bool

	// These are for Serve.
	reader func(Result, []*View) error
	round  int
	// reserve is the spare space that is kept for late changes. It is 0 if a whole copy fits.
	reserve int64
}

// Copy copies the trees. Without an error, the targets equal the sources at Result.Time.
func Copy(ctx context.Context, r Request) (Result, error) {
	return (&copier{Request: r, settleTime: settleTime}).run(ctx)
}

func (c *copier) run(ctx context.Context) (Result, error) {
	defer c.closeSources()
	err := c.prepare(ctx)
	switch {
	case err != nil:
	case c.reader != nil:
		err = c.serve(ctx)
	default:
		err = c.build(ctx)
	}
	if errors.Is(err, unix.ENOSPC) || errors.Is(err, unix.EDQUOT) {
		err = fmt.Errorf("%w: %w", ErrNoSpace, err)
	}
	return c.result, err
}

func (c *copier) closeSources() {
	for _, s := range c.sources {
		s.root.Close() // read-only
	}
}

// stage brings the list of files and the objects to a new instant.
func (c *copier) stage(ctx context.Context) error {
	trial, err := c.copyAhead(ctx)
	if err != nil {
		return err
	}
	pause := c.Pause
	if c.Peers != nil {
		pause = c.Peers.Pause
		if err := c.Peers.Await(ctx, trial, func() (time.Duration, error) { return c.copyAhead(ctx) }); err != nil {
			return err
		}
	}
	if err := c.copyPaused(ctx, pause); err != nil {
		return err
	}
	for _, s := range c.sources {
		s.countLinks()
	}
	return c.collect()
}

// prepare opens the sources, and refuses a copy that cannot fit.
func (c *copier) prepare(ctx context.Context) error {
	memory, err := hostmemory.Total()
	if err != nil {
		return err
	}
	c.memoryLimit = min(maxMemory, memory/memoryShare)
	var used tree.Usage
	for _, t := range c.Trees {
		s, err := openSource(t)
		if err != nil {
			return err
		}
		c.sources = append(c.sources, s)
		usage, _ := tree.Measure(ctx, t.Source) // an estimate; the passes report what is wrong with the tree
		used = used.Add(usage)
	}
	seed := maphash.MakeSeed()
	c.hash = func(data []byte) uint64 { return maphash.Bytes(seed, data) }
	c.total, c.blockSize = used.Bytes, blockSizeFor(used.Bytes)
	c.canClone, err = hasReflinks(c.Dir)
	if err != nil {
		return err
	}
	if c.canClone {
		used.Bytes = 0
	}
	if c.reader == nil {
		return c.need(used)
	}
	if err := c.checkSpare(used); !errors.Is(err, ErrNoSpace) { // Serve can do with less, so nothing is erased for it
		return err
	}
	spare, err := c.Spare()
	c.reserve = max(spare.Bytes/2, 1)
	return err
}

// need fails unless the copy may take that much more.
func (c *copier) need(more tree.Usage) error {
	err := c.checkSpare(more)
	if c.Ask != nil && errors.Is(err, ErrNoSpace) {
		return c.Ask(more)
	}
	return err
}

func (c *copier) checkSpare(more tree.Usage) error {
	spare, err := c.Spare()
	switch {
	case err != nil:
		return err
	case more.Bytes > spare.Bytes:
		return fmt.Errorf("%w: the copy needs %s more than the disk can spare", ErrNoSpace, input.FormatSize(more.Bytes-spare.Bytes))
	case more.Files > spare.Files:
		return fmt.Errorf("%w: the copy needs %d inodes more than the disk can spare", ErrNoSpace, more.Files-spare.Files)
	}
	return nil
}

// copyAhead repeats passes while they get shorter. The last one is a trial of the pause, which is
// not begun if it would only stop the writers for the whole limit, and then fail.
func (c *copier) copyAhead(ctx context.Context) (last time.Duration, err error) {
	for n := range maxPasses {
		p := &pass{copier: c, settled: time.Now().Add(-c.settleTime), readers: readers()}
		if n == 0 {
			p.readers, p.progress = 1, c.Progress // this one is long, and nobody waits for it
		}
		err := c.paused(ctx, c.Pause, func(context.Context) error { return nil })
		if err != nil {
			return 0, err
		}
		start := time.Now()
		if err := p.run(ctx); err != nil {
			return 0, err
		}
		previous := last
		last = time.Since(start)
		if err := c.collect(); err != nil {
			return 0, err
		}
		if p.beganLargeCopy { // the pause would only read that file, so this pass was no trial
			last = 0
			continue
		}
		nearMiss := last > c.PauseLimit && last < 2*c.PauseLimit
		idle := c.lastObject == 0 && last < c.PauseLimit/2
		stalled := previous > 0 && last > previous*2/3 && !nearMiss
		if last < shortPass || idle || stalled {
			break
		}
	}
	if last > c.PauseLimit {
		return 0, fmt.Errorf("%w of %v: a trial took %v", ErrTooSlow, c.PauseLimit, last.Round(time.Millisecond))
	}
	return last, nil
}

func readers() int { return min(runtime.GOMAXPROCS(0), maxReaders) }

// copyPaused makes the last pass.
func (c *copier) copyPaused(ctx context.Context, pause pauseFunc) (err error) {
	for range maxPauses {
		err = c.paused(ctx, pause, func(ctx context.Context) error {
			p := &pass{copier: c, instant: time.Now(), readers: readers()}
			if err := awaitTick(p.instant); err != nil {
				return err
			}
			err := p.run(ctx)
			c.result.Time, c.result.Read = p.instant, p.read.Load()
			return err
		})
		if !errors.Is(err, ErrChanged) {
			break
		}
	}
	return err
}

// pauseFunc is the type of Request.Pause.
type pauseFunc = func(context.Context) (resume func() (time.Duration, error), err error)

// paused runs work while the writers are paused.
func (c *copier) paused(ctx context.Context, pause pauseFunc, work func(context.Context) error) error {
	limited, cancel := context.WithTimeout(ctx, c.PauseLimit)
	defer cancel()
	resume, err := pause(limited)
	if err != nil {
		return err
	}
	err = work(limited)
	expired := limited.Err() != nil
	took, resumed := resume()
	c.result.Pause = max(c.result.Pause, took)
	if (expired || errors.Is(resumed, context.DeadlineExceeded)) && ctx.Err() == nil {
		err = fmt.Errorf("%w of %v", ErrTooSlow, c.PauseLimit) // any other error may come from writers that ran again
		if errors.Is(resumed, context.DeadlineExceeded) {
			return err
		}
	}
	return errors.Join(err, resumed)
}

// awaitTick returns when every new ctime is later than t. The kernel takes them from its coarse clock.
func awaitTick(t time.Time) error {
	for time.Since(t) < time.Second { // longer only if the clock was set back
		var now unix.Timespec
		err := unix.ClockGettime(unix.CLOCK_REALTIME_COARSE, &now)
		if err != nil || now.Nano() > t.UnixNano() {
			return err
		}
		time.Sleep(500 * time.Microsecond)
	}
	return fmt.Errorf("the clock %w", ErrChanged)
}

// hasReflinks tries to clone a file in dir.
func hasReflinks(dir string) (bool, error) {
	var files [2]*os.File
	for i := range files {
		file, err := os.Create(filepath.Join(dir, fmt.Sprint("probe-", i)))
		if err != nil {
			return false, err
		}
		defer file.Close() // empty
		files[i] = file
	}
	return unix.IoctlFileClone(int(files[0].Fd()), int(files[1].Fd())) == nil, nil
}
