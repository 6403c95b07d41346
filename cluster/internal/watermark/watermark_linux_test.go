package watermark

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/hashicorp/go-hclog"
)

const id = "a-00000001"

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func open(t *testing.T, dir, id string, last uint64) *Marks {
	t.Helper()
	m, err := Open(dir, id, last, 0, hclog.NewNullLogger())
	must(t, err)
	return m
}

// TestCopyAtAnotherPath has a directory at entry 20, and its copy from entry 10 under another parent.
func TestCopyAtAnotherPath(t *testing.T) {
	var original, copied string
	for name, c := range map[string]struct {
		change           func()
		original, copied uint64
	}{
		"it has the watermark of its original": {func() {}, 20, 20},
		"it outdates its original":             {func() { open(t, copied, id, 10).Set(30, nil) }, 30, 30},
		"its rollback is accepted": {func() {
			running := open(t, copied, id, 10)
			running.LeaveOriginal()
			running.Set(11, nil)
		}, 20, 11},
		"it is recovered": {func() { must(t, Detach(copied)) }, 20, 0},
		"another server takes the first path": {func() {
			running := open(t, copied, id, 10)
			open(t, original, "b-00000002", 0).Set(99, nil)
			running.Set(30, nil)
		}, 0, 30},
		"its list of paths is damaged": {func() {
			must(t, os.WriteFile(filepath.Join(copied, pathsFile), []byte("["), 0o600))
			open(t, copied, id, 10).Set(11, nil)
		}, 20, 11},
	} {
		original, copied = t.TempDir(), filepath.Join(t.TempDir(), "copy")
		open(t, original, id, 0).Set(20, nil)
		must(t, os.CopyFS(copied, os.DirFS(original)))
		c.change()
		if a, b := open(t, original, id, 0).Reached, open(t, copied, id, 0).Reached; a != c.original || b != c.copied {
			t.Errorf("%s: original at %d and copy at %d, want %d and %d", name, a, b, c.original, c.copied)
		}
	}
}

func TestPeersOfAnotherLogAreIgnored(t *testing.T) {
	const peer = "b-00000002"
	dir := t.TempDir()
	open(t, dir, id, 7).RaisePeers(map[string]uint64{peer: 7})
	got := [3]uint64{open(t, dir, id, 7).Peer(peer), open(t, dir, id, 6).Peer(peer), open(t, dir, "a-00000009", 7).Peer(peer)}
	if want := [3]uint64{7, 0, 0}; got != want {
		t.Errorf("watermarks after a restart, a rollback and a rejoin of the witness = %v, want %v", got, want)
	}
}
