package treecopy

import (
	"fmt"
	"os"
	"testing"

	"golang.org/x/sys/unix"
)

// The second batch reuses the memory of the first, which must not stand for a file that has gone.
func TestStatAheadLeavesOutAMissingFile(t *testing.T) {
	const missing = 70
	dir, err := os.Open(t.TempDir())
	must(t, err)
	defer dir.Close()
	var names []string
	for size := range 100 {
		names = append(names, fmt.Sprint(size))
		must(t, os.WriteFile(dir.Name()+"/"+names[size], make([]byte, size), 0o600))
	}
	w := &walker{pass: &pass{readers: 3}, statBuffers: map[int64][]unix.Stat_t{}}
	w.statAhead(int(dir.Fd()), names, 1).wait()
	must(t, os.Remove(dir.Name()+"/"+names[missing]))
	ahead := w.statAhead(int(dir.Fd()), names, 1)
	defer ahead.wait()
	for size := range names {
		st := ahead.get(size)
		if isKnown := st != nil; isKnown == (size == missing) || (isKnown && st.Size != int64(size)) {
			t.Errorf("file %d has the status %+v", size, st)
		}
	}
}

func TestBatchesOfTheDeepestPathAreBounded(t *testing.T) {
	var names int
	for depth := range int64(maxPath / 2) {
		names += batchSize(depth)
	}
	if names > 20_000 {
		t.Errorf("the directories of one path can hold batches of %d names", names)
	}
}

// The last pass prefetches only in a wide directory. This one has several batches, and a wide directory within the first.
func TestLastPassFollowsChangesInWideDirectories(t *testing.T) {
	m := newMoveInMemory(t)
	must(t, os.Mkdir(m.at("1-dir"), 0o700))
	var names []string
	for i := range batchSize(0) + 3*namesPerStep {
		names = append(names, fmt.Sprint(i))
	}
	for i := range 3 * namesPerStep {
		names = append(names, fmt.Sprint("1-dir/", i))
	}
	for i, name := range names {
		must(t, os.WriteFile(m.at(name), make([]byte, i), 0o600))
	}
	s := m.connect(t)
	s.ahead(t)
	for i := 0; i+2 < len(names); i += 10 {
		must(t, os.WriteFile(m.at(names[i]), []byte("new"), 0o600))
		must(t, os.Rename(m.at(names[i+1]), m.at(names[i+1]+"-renamed")))
		must(t, os.Remove(m.at(names[i+2])), os.Mkdir(m.at(names[i+2]), 0o700))
	}
	m.finish(t, s)
}
