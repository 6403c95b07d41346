package treecopy

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/agent/host/disks"
	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/host/disktest"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/api/base/input"
)

func nothingSpare() (tree.Usage, error) { return tree.Usage{}, nil }

// smallSpace caches only two pages.
func smallSpace(t *testing.T, spare func() (tree.Usage, error), memoryLimit int64) *scratchSpace {
	space, err := newScratchSpace(t.TempDir(), spare, memoryLimit)
	must(t, err)
	space.capacity = 2
	return space
}

func TestInodeTableKeepsItsNumbers(t *testing.T) {
	for name, spare := range map[string]func() (tree.Usage, error){"on the disk": unlimited, "in memory": nothingSpare} {
		t.Run(name, func(t *testing.T) {
			space := smallSpace(t, spare, 1<<30)
			table := space.newInodeTable()
			random := rand.New(rand.NewPCG(1, 2))
			want := map[inodeID]int64{}
			for range 10_000 {
				id := inodeID{random.Uint64N(2), random.Uint64N(2000) << (32 * random.IntN(2))}
				_, got, err := table.find(id)
				must(t, err)
				if got != want[id] {
					t.Fatalf("%v has the number %d, want %d", id, got, want[id])
				}
				if got == 0 {
					want[id], err = table.add(id)
					must(t, err)
				}
			}
			table.close()
			if space.overflow != 0 || space.cache.Len() != 0 {
				t.Errorf("%d refused and %d cached pages are left", space.overflow, space.cache.Len())
			}
		})
	}
}

func TestNamesOfALargeDirectoryAreSorted(t *testing.T) {
	path := t.TempDir()
	var want []string
	for i := range 3*namesPerRead + 1 {
		want = append(want, fmt.Sprint(i))
		must(t, os.Symlink("nowhere", path+"/"+want[i]))
	}
	slices.Sort(want)
	dir, err := os.Open(path)
	must(t, err)
	defer dir.Close()
	l := &lister{space: smallSpace(t, unlimited, 0), namesMemory: 100}
	names, err := l.readNames(t.Context(), dir, 0)
	must(t, err)
	defer names.close()
	var got []string
	must(t, names.eachBatch(100, func(batch []string) error {
		got = append(got, batch...)
		return nil
	}))
	if !slices.Equal(got, want) || len(names.starts) < 2 {
		t.Errorf("%d runs give %d names, of which the first are %q", len(names.starts), len(got), got[:min(len(got), 5)])
	}
}

func TestMoveFromAFullDisk(t *testing.T) {
	disk := disktest.Mount(t, "tmpfs", 1<<20)
	m := newMove(t, disk, disktest.Mount(t, "tmpfs", 8<<20))
	for i := range 1000 {
		must(t, os.WriteFile(m.at(fmt.Sprint(i)), nil, 0o600))
	}
	if os.WriteFile(m.at("filler"), disktest.Random(2<<20), 0o600) == nil {
		t.Fatal("the disk is not full")
	}
	s := m.connect(t)
	s.ahead(t)
	if s.space.overflow == 0 {
		t.Error("the disk has refused no page")
	}
	m.finish(t, s)
}

// The limit can be reached first in the last pass, when the pods have stopped.
func TestListThatFitsNowhereLeavesTheSourceIntact(t *testing.T) {
	m := newMoveInMemory(t)
	disktest.Populate(t, m.source)
	m.Spare = func() (tree.Usage, error) { return tree.Usage{Bytes: -3 << 30, Files: 1000}, nil }
	s := m.connect(t)
	s.space.maxOverflow = 1 << 20 / pageSize
	s.ahead(t)
	addLongLinks(t, m, 300)
	before := disktest.Describe(t, m.source)

	_, err := s.Finish(t.Context())
	want := "too large to copy: the list of files exceeds 1 MiB of memory, and cannot be written to " + m.Dir +
		": not enough free disk space: the disk is nearly full; free some space there (more than " + input.FormatSize(3<<30+1<<20) + ")"
	if !errors.Is(err, ErrTooLarge) || err.Error() != want {
		t.Errorf("error = %v, want %s", err, want)
	}
	if s.end() == nil {
		t.Error("the receiver has succeeded")
	}
	disktest.Compare(t, disktest.Describe(t, m.source), before)
	m.Spare = unlimited
	m.finish(t, m.connect(t))
}

// addLongLinks makes symlinks that each take a page of the disk, and nearly one of a listing.
func addLongLinks(t *testing.T, m *move, count int) {
	for i := range count {
		must(t, os.Symlink(strings.Repeat("x", 4000), m.at(fmt.Sprint("long", i))))
	}
}

func TestReceiversListLeavesSpaceForTheLastPass(t *testing.T) {
	const links, free = 3 * cachedPages / 2, 4 << 20 // the list exceeds the cache, and could take all that is free
	disk := disktest.Mount(t, "tmpfs", links*pageSize+free)
	m := newMove(t, disktest.Mount(t, "tmpfs", 256<<20), disk)
	m.receive.Spare = func() (tree.Usage, error) { return disks.Spare(disk, diskspace.Essential) }
	addLongLinks(t, m, links)
	s := m.connect(t)
	s.ahead(t)
	must(t, os.WriteFile(m.at("late"), disktest.Random(free/2), 0o600))
	m.finish(t, s)
}

func TestRemovalOfTheFirstHardLinkSendsNoContent(t *testing.T) {
	m := newMoveInMemory(t)
	must(t, os.WriteFile(m.at("a"), disktest.Random(1<<20), 0o600), os.Link(m.at("a"), m.at("b")))
	s := m.connect(t)
	before := s.ahead(t)
	must(t, os.Remove(m.at("a")))
	if sent := m.finish(t, s).Sent - before.Sent; sent != 0 {
		t.Errorf("the last pass has sent %d bytes", sent)
	}
}

func TestHardLinksDoNotRepeatTheirInodeInTheList(t *testing.T) {
	const links = 1000
	m := newMoveInMemory(t)
	must(t, os.Symlink(strings.Repeat("x", 4000), m.at("first")))
	for i := range links {
		must(t, os.Link(m.at("first"), m.at(fmt.Sprint("link", i))))
	}
	s := m.connect(t)
	s.ahead(t)
	if size := s.listings[0].rows.size; size > 100*links {
		t.Errorf("the list has %d bytes", size)
	}
	m.finish(t, s)
}

func TestDamagedListIsAnError(t *testing.T) {
	for name, damage := range map[string][]byte{"zeros": make([]byte, 8), "a huge length": {0xff, 0xff, 0xff, 0xff}} {
		rows := smallSpace(t, unlimited, 0).newScratch()
		_, err := rows.addRow(1, "a name", nil)
		must(t, err, rows.writeAt(damage, 0))
		if _, err := rows.cursorAt(0); !errors.Is(err, errDamagedList) {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func liveHeap() int64 {
	runtime.GC()
	var stats runtime.MemStats
	runtime.ReadMemStats(&stats)
	return int64(stats.HeapAlloc)
}

// The tree has the worst shape: one directory, and two names for each file. Its names alone exceed the limit.
//
//gate:slow
//gate:norace
func TestMemoryOfAMoveIsBounded(t *testing.T) {
	const files, nameLength = 50_000, 250
	const limit = 2 * (cachedPages*pageSize + 2*maxNamesMemory) // for both ends
	m := newMoveInMemory(t)
	for i := range files {
		first, second := m.at(fmt.Sprintf("a%0*d", nameLength, i)), m.at(fmt.Sprintf("b%0*d", nameLength, i))
		must(t, os.WriteFile(first, nil, 0o600), os.Link(first, second))
	}
	before := liveHeap()
	s := m.connect(t)
	s.space.capacity, s.namesMemory = cachedPages, maxNamesMemory
	var steps, peak int64
	s.verifiedPass(t, func() {
		if steps++; steps%10_000 == 0 {
			peak = max(peak, liveHeap()-before)
		}
	})
	if peak = max(peak, liveHeap()-before); peak > limit {
		t.Errorf("both ends hold %d MiB, want at most %d", peak>>20, limit>>20)
	}
	m.finish(t, s)
}
