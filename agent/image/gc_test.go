package image

import (
	"bytes"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/host/disks"
	"github.com/shepherd-project/shepherd/agent/host/diskspace"
)

func TestCollect(t *testing.T) {
	const size = 64 << 10
	reg := newTestRegistry(t)
	base := noise(t, size)
	for _, repo := range []string{"recent", "stale", "running", "pending"} {
		reg.push(repo, imageOf(t, base, noise(t, size)))
	}
	for title, c := range map[string]struct {
		planned []string
		want    string
	}{
		"one":                      {[]string{"stale"}, "[stale] []"},
		"all pulled ones":          {[]string{"stale", "recent"}, "[recent stale] []"},
		"an import with two names": {[]string{"alias", "imported"}, "[] [alias imported]"},
		"one of its names":         {[]string{"alias"}, "[] []"},
		"nothing":                  {nil, "[] []"},
	} {
		t.Run(title, func(t *testing.T) {
			s, err := Open(mount(t, "tmpfs", "size=2m"))
			check(t, err)
			own := noise(t, size)
			importLayers(t, s, "imported", base, own)
			importLayers(t, s, "alias", base, own)
			importLayers(t, s, "base", base)
			for _, repo := range []string{"recent", "stale", "running", "pending"} {
				check(t, pullAlways(t, s, reg.host+"/"+repo))
			}
			before, err := s.List()
			check(t, err)
			for _, img := range before {
				check(t, os.Chtimes(s.blobPath(img.Digest), stamp, stamp))
			}
			running, err := s.Lookup(reg.host + "/running")
			check(t, errors.Join(err, s.MarkUsed(reg.host+"/recent")))
			if err := os.WriteFile(s.cfg.Dir+"/filler", make([]byte, 2<<20), 0o600); !errors.Is(err, unix.ENOSPC) {
				t.Fatalf("the disk is not full: %v", err)
			}
			needed := Needed{Refs: []string{reg.host + "/pending", "NOT VALID"}, Layers: func() ([]string, error) { return running.Layers, nil }}
			short := func(refs []string) (names []string) {
				for _, ref := range refs {
					names = append(names, strings.TrimSuffix(path.Base(ref), ":latest"))
				}
				return names
			}
			kept, err := reopen(t, s).Unused(t.Context(), needed)
			check(t, err)
			var order []string
			for _, k := range kept {
				order = append(order, fmt.Sprint(short([]string{k.Name})[0], " ", k.Size.Bytes/size, short(k.After)))
			}
			if got, want := strings.Join(order, ", "), "stale 1 [], recent 1 [], alias 0 [], imported 1 [alias]"; got != want {
				t.Errorf("the unused images with their own layers are %s, want %s", got, want)
			}
			kept = slices.DeleteFunc(kept, func(k diskspace.Kept) bool { return !slices.Contains(c.planned, short([]string{k.Name})[0]) })
			result, err := reopen(t, s).Collect(t.Context(), needed, kept)
			check(t, err)
			if got := fmt.Sprint(short(result.Pulled), short(result.Imported)); got != c.want {
				t.Errorf("removed %s, want %s", got, c.want)
			}
			var disk unix.Statfs_t
			listed, err := s.Sizes()
			check(t, errors.Join(err, unix.Statfs(s.cfg.Dir, &disk)))
			if free := int64(disk.Bavail) * disk.Bsize; free < result.Freed.Bytes || len(listed)+len(result.Pulled)+len(result.Imported) != len(before) {
				t.Errorf("%d bytes are free after %+v; left: %v", free, result, listed)
			}
		})
	}
}

func TestUnfinishedImportCostsNoImportedImage(t *testing.T) {
	requireRoot(t)
	s := newStore(t)
	importLayers(t, s, "imported", noise(t, 1))
	want := func(onlyForRequests bool) {
		t.Helper()
		kept, err := s.Unused(t.Context(), Needed{Layers: unused})
		if err != nil || len(kept) != 1 || kept[0].OnlyForRequests != onlyForRequests {
			t.Errorf("%+v, %v", kept, err)
		}
	}
	st, err := s.stage()
	check(t, err)
	want(true)
	st.close()
	want(false)
}

// collectUnused removes all unused images of a kind.
func collectUnused(ctx context.Context, s *Store, kind diskspace.Kind, inUse func() ([]string, error)) (GCResult, error) {
	kept, err := s.Unused(ctx, Needed{Layers: inUse})
	if err != nil {
		return GCResult{}, err
	}
	return s.Collect(ctx, Needed{Layers: inUse}, slices.DeleteFunc(kept, func(k diskspace.Kept) bool { return k.Kind != kind }))
}

// collector removes all imports whenever it is asked for room.
type collector struct {
	disks.Unowned
	store *Store
}

func (c *collector) Ask(ctx context.Context, _ string, _ diskspace.Request) error {
	if pins, _ := filepath.Glob(c.store.cfg.Dir + "/tmp/*/" + pinPrefix + "*"); len(pins) == 0 {
		return nil // the import has not chosen its layers yet
	}
	_, err := collectUnused(ctx, c.store, diskspace.ImportedImage, unused)
	return err
}

func TestRoomForAnImageCostsNoLayerOfIt(t *testing.T) {
	requireRoot(t)
	s, base := newStore(t), noise(t, 1000)
	importLayers(t, s, "old", base, noise(t, 1000))
	s.cfg.Disks = &collector{store: s}
	importLayers(t, s, "new", base, noise(t, 1000))
	_, old := s.Lookup("old")
	if _, err := s.Lookup("new"); err != nil || !errors.Is(old, ErrNotPresent) {
		t.Errorf("the new image: %v; the old one: %v; want only the new one", err, old)
	}
}

// restRecorder notes the largest Rest of the requests since the first 48 MiB were written.
type restRecorder struct {
	disks.Unowned
	budget *budget
	most   int64
}

func (r *restRecorder) Ask(_ context.Context, _ string, request diskspace.Request) error {
	if r.budget.written.Load() >= 48<<20 {
		r.most = max(r.most, request.Rest)
	}
	return nil
}

// Otherwise kept volumes would be erased for an import that fails later.
func TestRestOfAnImportExpandsLikeItsBeginning(t *testing.T) {
	requireRoot(t)
	data := make([]byte, 96<<20)
	for block := range slices.Chunk(data, 64<<10) {
		rand.Read(block[:16<<10])
	}
	layer := tarOf(t, file("data", string(data)))
	packed := gzipped(layer)
	open := func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(packed)), nil }
	s, owner := newStore(t), &restRecorder{}
	s.cfg.Disks = owner
	owner.budget = s.newBudget(t.Context())
	st, err := s.stage()
	check(t, err)
	defer st.close()
	_, err = st.importLayers(owner.budget, []missingLayer{{layerSource{size: int64(len(packed)), open: open}, digestBytes(layer)}})
	if check(t, err); owner.most < 16<<20 {
		t.Errorf("in the second half, at most %d MiB were announced, want 16 or more", owner.most>>20)
	}
}

func TestRestOfAPullExpandsLikeItsBeginning(t *testing.T) {
	b := testBudget(t, 1<<40)
	check(t, b.expect(0, 1000<<20))
	check(t, b.forLayer(t.Context()).occupy(300<<20))
	if got := b.rest() >> 20; got != 700 {
		t.Errorf("of an archive, %d MiB are left, want 700", got)
	}
	if b.received.Store(100 << 20); b.rest()>>20 != 2700 {
		t.Errorf("of a pull, %d MiB are left, want 2700", b.rest()>>20)
	}
}
