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
