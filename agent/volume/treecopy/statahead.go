package treecopy

import (
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/sys/unix"
)

// namesPerStep is how many names a goroutine takes at once. Fewer are not worth one.
const namesPerStep = 32

// statBatch prefetches the status of a batch of names on other cores, while the walk visits the first ones.
// Those calls are much of the pause. A nil statBatch knows no status.
type statBatch struct {
	dir   int
	names []string
	// stats has the mode 0 for a name that has failed. The entries of a step may be read once it is done.
	stats   []unix.Stat_t
	done    []atomic.Bool
	taken   atomic.Int64 // steps
	helpers sync.WaitGroup
}

// statAhead returns nil if the batch or the pass has work for only one reader. dir must stay open until wait returns.
func (w *walker) statAhead(dir int, names []string, depth int64) *statBatch {
	steps := (len(names) + namesPerStep - 1) / namesPerStep
	readers := min(w.pass.readers, steps)
	if readers <= 1 {
		return nil
	}
	w.statBuffers[depth] = slices.Grow(w.statBuffers[depth][:0], len(names))[:len(names)]
	b := &statBatch{dir: dir, names: names, stats: w.statBuffers[depth], done: make([]atomic.Bool, steps)}
	for range readers - 1 {
		b.helpers.Go(func() {
			for b.takeStep() {
			}
		})
	}
	return b
}

// takeStep reports whether a step was left.
func (b *statBatch) takeStep() bool {
	step := int(b.taken.Add(1) - 1)
	if step >= len(b.done) {
		return false
	}
	for i := step * namesPerStep; i < min((step+1)*namesPerStep, len(b.names)); i++ {
		if unix.Fstatat(b.dir, b.names[i], &b.stats[i], unix.AT_SYMLINK_NOFOLLOW) != nil {
			b.stats[i].Mode = 0
		}
	}
	b.done[step].Store(true)
	return true
}

// get returns the status of a name, and takes steps itself until that is known. It returns nil for a name
// that has failed, whose visit repeats the call and reports the error.
func (b *statBatch) get(index int) *unix.Stat_t {
	if b == nil {
		return nil
	}
	for !b.done[index/namesPerStep].Load() {
		if !b.takeStep() {
			b.wait()
		}
	}
	if b.stats[index].Mode == 0 {
		return nil
	}
	return &b.stats[index]
}

func (b *statBatch) wait() {
	if b != nil {
		b.helpers.Wait()
	}
}
