package treecopy

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/host/disktest"
)

var (
	moveSeeds     = flag.Uint64("move-seeds", 12, "how many seeds each property of a move runs")
	firstMoveSeed = flag.Uint64("first-move-seed", 1, "the first of those seeds")
)

func eachSeed(t *testing.T, test func(t *testing.T, disk string, seed uint64)) {
	eachFileSystem(t, func(t *testing.T, _, disk string) {
		for i := range *moveSeeds {
			seed := *firstMoveSeed + i
			t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) { test(t, disk, seed) })
		}
	})
}

// writer changes a tree at random. It has few names, so that its changes meet.
type writer struct {
	*rand.Rand
	bytes  *rand.ChaCha8
	root   *os.Root
	mapped []byte
}

const mappedSize = 1 << 20

func newWriter(t *testing.T, dir string, seed uint64, id int) *writer {
	root, err := os.OpenRoot(dir)
	must(t, err)
	t.Cleanup(func() { must(t, root.Close()) })
	bytes := rand.NewChaCha8([32]byte{byte(id), byte(seed), byte(seed >> 8), byte(seed >> 16), byte(seed >> 24)})
	mapped := mapFile(t, filepath.Join(dir, fmt.Sprint("mapped", id)), mappedSize)
	return &writer{rand.New(bytes), bytes, root, mapped}
}

func (w *writer) name() string {
	name := string(rune('a' + w.IntN(6)))
	for w.IntN(3) == 0 {
		name = string(rune('a'+w.IntN(3))) + "/" + name
	}
	return name
}

// offset is mostly at or beside the end of a page, a block or a chunk.
func (w *writer) offset() int64 {
	unit := []int64{1, 1000, pageSize, minBlockSize, minBlockSize * blocksPerChunk}[w.IntN(5)]
	return max(unit*w.Int64N(4)+w.Int64N(3)-1, 0)
}

// change makes one change. Many fail, as when a name is missing, and that is part of the randomness.
func (w *writer) change() {
	name := w.name()
	switch w.IntN(16) {
	case 0, 1:
		_ = w.root.MkdirAll(name, 0o755)
	case 2:
		_ = w.root.RemoveAll(name)
	case 3, 4:
		_ = w.root.Rename(name, w.name())
	case 5, 6:
		_ = w.root.Link(name, w.name())
	case 7:
		_ = w.root.Symlink([]string{"nowhere", "..", "a"}[w.IntN(3)], name)
	case 8:
		_ = w.root.Lchown(name, w.IntN(3), w.IntN(3))
	case 9:
		w.mapped[w.IntN(4)*mappedSize/4]++
	default:
		file, err := w.root.OpenFile(name, os.O_RDWR|os.O_CREATE, 0o600)
		if err == nil {
			w.changeFile(file)
			file.Close()
		}
	}
}

func (w *writer) changeFile(file *os.File) {
	fd := int(file.Fd())
	switch w.IntN(10) {
	case 0, 1:
		_ = file.Truncate(w.offset())
	case 2:
		_ = unix.Fallocate(fd, unix.FALLOC_FL_PUNCH_HOLE|unix.FALLOC_FL_KEEP_SIZE, w.offset(), w.offset())
	case 3:
		_, _ = file.WriteAt(make([]byte, w.offset()), w.offset())
	case 4:
		_ = unix.Fchmod(fd, w.Uint32N(0o10000))
	case 5:
		name := fmt.Sprint("trusted.", w.IntN(2))
		if unix.Fremovexattr(fd, name) != nil {
			_ = unix.Fsetxattr(fd, name, []byte(w.name()), 0)
		}
	default:
		data := make([]byte, w.offset())
		_, _ = w.bytes.Read(data)
		_, _ = file.WriteAt(data, w.offset())
		if w.IntN(2) == 0 { // the size and the mtime then show nothing
			_ = unix.Futimes(fd, make([]unix.Timeval, 2))
		}
	}
}

func (w *writer) changeSome(limit int) {
	for range w.IntN(limit) {
		w.change()
	}
}

// topNames are the first components of the writer's names.
var topNames = []string{"a", "b", "c", "d", "e", "f"}

// plant gives each of the top names a new file or directory.
func (w *writer) plant(t *testing.T) {
	for _, name := range topNames {
		must(t, w.root.RemoveAll(name))
		if w.IntN(2) == 0 {
			must(t, w.root.WriteFile(name, nil, 0o600))
		} else {
			must(t, w.root.Mkdir(name, 0o755), w.root.WriteFile(name+"/"+w.topName(), nil, 0o600))
		}
	}
}

func (w *writer) topName() string { return topNames[w.IntN(len(topNames))] }

// replace gives a name to a new file of any type, or to none.
func (w *writer) replace(t *testing.T) {
	name := w.topName()
	must(t, w.root.RemoveAll(name))
	switch w.IntN(6) {
	case 0:
		must(t, w.root.WriteFile(name, []byte(w.name()), 0o600))
	case 1:
		must(t, w.root.Mkdir(name, 0o755))
	case 2:
		must(t, w.root.Mkdir(name, 0o755), w.root.WriteFile(name+"/"+w.topName(), nil, 0o600))
	case 3:
		must(t, w.root.Symlink(w.name(), name))
	case 4:
		_ = w.root.Link(w.topName(), name) // it fails for a directory or a missing name
	}
}

// Changes come between passes, at each step of a pass, and between sessions. The seed decides them, but ext4 lists
// a directory in another order after each mkfs. So a failure there may need several runs of its seed.
//
//gate:slow
func TestMoveEqualsTheSourceAfterAnyChanges(t *testing.T) {
	eachSeed(t, func(t *testing.T, disk string, seed uint64) {
		m := newMove(t, disk, disk)
		w := newWriter(t, m.source, seed, 0)
		for range 3 {
			s := m.connect(t)
			for range w.IntN(5) {
				w.changeSome(60)
				if w.IntN(2) == 0 {
					settle(t)
				}
				s.verifiedPass(t, func() { w.changeSome(4) })
			}
			w.changeSome(10)
			m.finish(t, s)
		}
	})
}

// A pass looks for removals only if its walk has missed a name. Among many changes, or beside a hard link, it nearly
// always has. So here a pass follows at most two changes, and the tree often begins anew without links.
//
//gate:slow
func TestEachPassFollowsAFewChanges(t *testing.T) {
	eachSeed(t, func(t *testing.T, disk string, seed uint64) {
		m := newMove(t, disk, disk)
		w := newWriter(t, m.source, seed, 0)
		s := m.connect(t)
		for range 10 {
			w.plant(t)
			s.verifiedPass(t, func() {})
			for range 3 {
				w.replace(t)
				w.changeSome(2)
				s.verifiedPass(t, func() {})
			}
		}
		w.replace(t)
		m.finish(t, s)
	})
}

// Writers run beside the passes, and the connection breaks at any byte.
//
//gate:slow
func TestMoveEqualsTheSourceAfterConcurrentWritersAndBrokenConnections(t *testing.T) {
	eachSeed(t, func(t *testing.T, disk string, seed uint64) {
		m := newMove(t, disk, disk, "log")
		random := rand.New(rand.NewPCG(seed, 0))
		var frozen sync.RWMutex
		m.Barrier = func(context.Context) error {
			frozen.Lock()
			defer frozen.Unlock()
			return nil
		}
		ctx, stop := context.WithCancel(t.Context())
		var writers sync.WaitGroup
		for id := range 3 {
			w := newWriter(t, m.Volumes[id%2].Path, seed, id)
			w.changeSome(200)
			writers.Go(func() {
				for ctx.Err() == nil {
					frozen.RLock()
					w.changeSome(5)
					frozen.RUnlock()
					<-time.After(time.Duration(w.IntN(2000)) * time.Microsecond)
				}
			})
		}
		defer writers.Wait()
		defer stop()
		whole := m.wrap
		for range random.IntN(4) {
			m.wrap = cutAfter(random.IntN(1 << random.IntN(23)))
			s := m.connect(t)
			if _, err := s.CopyAhead(ctx); err != nil && !errors.Is(err, ErrConnection) {
				t.Fatal(err)
			}
			if err := s.end(); !errors.Is(err, ErrConnection) {
				t.Fatalf("the receiver returns %v", err)
			}
		}
		m.wrap = whole
		s := m.connect(t)
		for range 3 {
			s.ahead(t)
		}
		stop()
		writers.Wait()
		m.finish(t, s)
	})
}

// Each cut leaves another state on the target, among them those between the frames of one file.
//
//gate:slow
func TestMoveSurvivesACutAtEveryByte(t *testing.T) {
	m := newMoveInMemory(t)
	must(t, os.Mkdir(m.at("d"), 0o700), os.WriteFile(m.at("d/f"), []byte("new"), 0o640), os.Link(m.at("d/f"), m.at("g")))
	whole := m.wrap
	for limit := 0; ; limit++ {
		must(t, os.RemoveAll(m.target), os.MkdirAll(m.target+"/g", 0o700))
		m.wrap = cutAfter(limit)
		s := m.connect(t)
		_, err := s.Finish(t.Context())
		if received := s.end(); (err == nil) != (received == nil) {
			t.Fatalf("after %d bytes, the sender returns %v and the receiver %v", limit, err, received)
		}
		if err == nil {
			disktest.Compare(t, disktest.Describe(t, m.target), disktest.Describe(t, m.source))
			return
		}
		m.wrap = whole
		m.finish(t, m.connect(t))
	}
}
