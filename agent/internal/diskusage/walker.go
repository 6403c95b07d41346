package diskusage

import (
	"context"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	// A directory rests walkCooldown times as long as its walk took, for each directory that there is. So all walks
	// together take 0.5% of the time, unless maxCooldown comes first.
	walkCooldown = 200
	maxCooldown  = 6 * time.Hour
	walkTimeout  = 10 * time.Minute

	stillCounting = "its files are still being counted"
)

// walker adds up the files of directories that have no quota to count them. It is safe for concurrent use.
type walker struct {
	kick chan struct{}

	mu   sync.Mutex
	dirs map[string]*walk
}

type walk struct {
	space         wire.Space
	added, wanted time.Time
	next          time.Time // zero before the first walk
	begun         time.Time // of the walk that has found space
}

func newWalker() *walker { return &walker{kick: make(chan struct{}, 1), dirs: map[string]*walk{}} }

// usage returns the result of the last walk, and keeps the directory on the list. A first walk that takes long
// counts as an error, so that a restart of the agent does not end a finding.
func (w *walker) usage(dir string) (space wire.Space, known bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	d := w.dirs[dir]
	if d == nil {
		d = &walk{space: wire.Space{Error: stillCounting}, added: time.Now()}
		w.dirs[dir] = d
		loop.Kick(w.kick)
	}
	d.wanted = time.Now()
	return d.space, !d.next.IsZero() || time.Since(d.added) > interval/2
}

// record keeps the result of a walk, unless a later one has ended first.
func (w *walker) record(dir string, space wire.Space, begun time.Time) {
	w.mu.Lock()
	defer w.mu.Unlock()
	d := w.dirs[dir]
	if d == nil || begun.Before(d.begun) {
		return
	}
	cooldown := walkCooldown * time.Duration(len(w.dirs)) * time.Since(begun)
	d.space, d.begun = space, begun
	d.next = time.Now().Add(min(cooldown, maxCooldown))
}

// sum adds up the last walks of some directories. What a failed walk has reached counts too.
func (w *walker) sum(dirs []string) (bytes int64, complete bool) {
	complete = true
	for _, dir := range dirs {
		space, _ := w.usage(dir)
		bytes += space.Bytes.Used
		complete = complete && space.Error != stillCounting
	}
	return bytes, complete
}

func (w *walker) walkDue(ctx context.Context) {
	for _, dir := range w.due() {
		begun := time.Now()
		limited, cancel := context.WithTimeout(ctx, walkTimeout)
		used, err := tree.Measure(limited, dir)
		cancel()
		space := wire.Space{Bytes: wire.Fill{Used: used.Bytes}}
		if err != nil {
			space.Error = err.Error()
		}
		w.record(dir, space, begun)
	}
}

// due also forgets the directories that nobody asks for any more.
func (w *walker) due() (dirs []string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	for dir, d := range w.dirs {
		if time.Since(d.wanted) > maxAge {
			delete(w.dirs, dir)
		} else if !time.Now().Before(d.next) {
			dirs = append(dirs, dir)
		}
	}
	return dirs
}
