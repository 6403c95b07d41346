package disk

import (
	"bytes"
	"io/fs"
	"testing"
	"time"
)

func fill(b byte, sectors int) []byte { return bytes.Repeat([]byte{b}, sectors*sector) }

// TestCrashTearsOnlyUnsyncedSectors: each sector has one of its versions, never one from before an fsync.
func TestCrashTearsOnlyUnsyncedSectors(t *testing.T) {
	seen := map[string]bool{}
	for range 5000 {
		n := &inode{}
		n.write(0, fill('a', 3))
		n.write(0, fill('b', 3))
		n.sync(len(n.pending))
		n.write(sector, fill('c', 2))
		n.write(2*sector, fill('d', 1))
		n.crash()
		if len(n.data) != 3*sector || len(n.pending) > 0 {
			t.Fatalf("%d bytes and %d pending writes remain", len(n.data), len(n.pending))
		}
		var versions string
		for at := 0; at < len(n.data); at += sector {
			if versions += string(n.data[at]); !bytes.Equal(n.data[at:at+sector], fill(n.data[at], 1)) {
				t.Fatalf("the sector at %d is mixed", at)
			}
		}
		seen[versions] = true
	}
	for _, want := range []string{"bbb", "bbc", "bbd", "bcb", "bcc", "bcd"} {
		if !seen[want] || len(seen) != 6 {
			t.Fatalf("the sectors had the versions %v", seen)
		}
	}
}

func TestCrashKeepsWhatTheKernelHasWrittenBack(t *testing.T) {
	n := &inode{pending: []write{{data: []byte("old"), at: time.Now().Add(-writeback)}}}
	if lost, _ := n.crash(); lost || string(n.data) != "old" {
		t.Errorf("%q remains", n.data)
	}
}

func TestRenameMovesADirectory(t *testing.T) {
	dir, file := &inode{mode: fs.ModeDir}, &inode{}
	files := tree{"/a": dir, "/a/f": file, "/ab": file}
	files.rename("/a", "/c")
	if len(files) != 3 || files["/c"] != dir || files["/c/f"] != file || files["/ab"] != file {
		t.Errorf("the paths are %v", files.paths())
	}
}
