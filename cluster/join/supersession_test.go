package join

import (
	"errors"
	"path/filepath"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/cluster/seal"
)

// TestSetAsideTakesTheKeysAlong: a cluster that was restored has data keys of
// its own, which a server that returns to it must be able to take.
func TestSetAsideTakesTheKeysAlong(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	h, err := OpenHome(dir)
	if err != nil {
		t.Fatal(err)
	}
	if err := h.Begin("a", "127.0.0.1:1", time.Now()); err != nil {
		t.Fatal(err)
	}
	old := h.Keys.Keys()
	kept, err := h.SetAside([]string{"127.0.0.1:2"})
	if err := errors.Join(err, h.Close()); err != nil {
		t.Fatal(err)
	}
	if ring, err := seal.OpenRing(filepath.Join(kept, seal.FileName), nil); err != nil || ring.Keys().Initial != old.Initial || ring.Keys().Len() != old.Len() {
		t.Errorf("the old log has lost its keys: %v", err)
	}
	if h, err = OpenHome(dir); err != nil {
		t.Fatal(err)
	}
	defer h.Close()
	if err := h.Keys.Add(seal.Begin(time.Now())); err != nil {
		t.Errorf("the keys of the restored cluster: %v", err)
	}
}
