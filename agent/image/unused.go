package image

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/api/wire/imported"
)

// Unused lists these beside the references, none of which has a space.
const (
	pausedDownloads = "paused downloads"
	orphanedLayers  = "layers without an image" // such as those of a tag that has moved on
)

const (
	// downloadPause is how long an unfinished download is not unused yet. Its next attempt begins sooner.
	downloadPause = time.Minute
	// pinPrefix and a layer's name make an empty file in a staging directory. It shows every process that an
	// arriving image needs that layer. Otherwise the room for the image could be made by erasing its base.
	pinPrefix = "needs-"
)

// Unused lists what no pod needs and no server wants kept, for the owner of the disk. Each image has the layers that its
// removal frees if the pulled images go first, and within each kind the least recently used.
func (s *Store) Unused(ctx context.Context, needed Needed) ([]diskspace.Kept, error) {
	unlock, err := s.gc.lock(ctx, "")
	if err != nil {
		return nil, err
	}
	defer unlock()
	t, err := s.refs.load()
	if err != nil {
		return nil, err
	}
	users, err := s.layerUsers(t, needed)
	if err != nil {
		return nil, err
	}
	sizes := map[string]tree.Usage{}
	sum := func(layers []string) (all tree.Usage) {
		for _, layer := range layers {
			sizes[layer] = s.layerSize(ctx, layer)
			all = all.Add(sizes[layer])
		}
		return all
	}
	kept := []diskspace.Kept{
		{Kind: diskspace.PulledImage, Name: orphanedLayers, Size: sum(users.orphans()), Age: math.MaxInt64 / 2},
		{Kind: diskspace.PulledImage, Name: pausedDownloads, Size: s.pausedSize(ctx, sizes), Age: downloadTTL},
	}
	kept = slices.DeleteFunc(kept, func(k diskspace.Kept) bool { return k.Size == tree.Usage{} })
	sharers := map[string][]string{} // the images so far, by layer
	for _, k := range s.idleImages(t, users) {
		freed := users.release(t.Refs[k.Name])
		k.Size = sum(freed)
		for _, layer := range freed {
			k.After = append(k.After, sharers[layer]...)
		}
		k.After = slices.Compact(slices.Sorted(slices.Values(k.After)))
		for _, diff := range t.Refs[k.Name].Layers {
			sharers[hexOf(diff)] = append(sharers[hexOf(diff)], k.Name)
		}
		kept = append(kept, k)
	}
	if ctx.Err() != nil {
		return nil, ctx.Err() // the sizes are incomplete
	}
	s.sizes = sizes
	return kept, nil
}

// idleImages returns the images that have a layer which no pod needs, in the order of Unused.
func (s *Store) idleImages(t *table, users *layerUsers) (idle []diskspace.Kept) {
	now, isReceiving := time.Now(), s.receiving()
	for _, ref := range slices.Sorted(maps.Keys(t.Refs)) {
		rec := t.Refs[ref]
		if !slices.ContainsFunc(rec.Layers, func(diff string) bool { return !users.needed[hexOf(diff)] }) {
			continue
		}
		k := diskspace.Kept{Kind: diskspace.PulledImage, Name: ref, Age: s.idle(rec, now)}
		if !rec.Pulled {
			k.Kind, k.OnlyForRequests = diskspace.ImportedImage, isReceiving
		}
		idle = append(idle, k)
	}
	slices.SortStableFunc(idle, func(a, b diskspace.Kept) int { return cmp.Or(cmp.Compare(a.Kind, b.Kind), cmp.Compare(b.Age, a.Age)) })
	return idle
}

// layerUsers says who has each layer, by its name.
type layerUsers struct {
	present []string // sorted
	needed  map[string]bool
	images  map[string]int
}

func (s *Store) layerUsers(t *table, needed Needed) (*layerUsers, error) {
	used, err := s.withPinned(needed.Layers)()
	if err != nil {
		return nil, err
	}
	u := &layerUsers{needed: map[string]bool{}, images: map[string]int{}}
	for _, path := range used {
		u.needed[filepath.Base(path)] = true
	}
	for _, rec := range t.findAll(needed.Refs) {
		for _, diff := range rec.Layers {
			u.needed[hexOf(diff)] = true
		}
	}
	for _, rec := range t.Refs {
		for _, diff := range rec.Layers {
			u.images[hexOf(diff)]++
			if rec.Use == imported.Kept {
				u.needed[hexOf(diff)] = true
			}
		}
	}
	u.present, err = namesExcept(filepath.Join(s.cfg.Dir, "layers"), nil)
	return u, err
}

func (u *layerUsers) isFree(layer string) bool {
	_, isPresent := slices.BinarySearch(u.present, layer)
	return isPresent && !u.needed[layer] && u.images[layer] == 0
}

func (u *layerUsers) orphans() []string {
	return slices.DeleteFunc(slices.Clone(u.present), func(layer string) bool { return !u.isFree(layer) })
}

// release forgets an image, and returns the layers that only it has had.
func (u *layerUsers) release(rec record) (freed []string) {
	for _, diff := range rec.Layers {
		layer := hexOf(diff)
		if u.images[layer]--; u.isFree(layer) {
			freed = append(freed, layer)
		}
	}
	return freed
}

// layerSize is cached, because the list is made again and again.
func (s *Store) layerSize(ctx context.Context, layer string) tree.Usage {
	if size, ok := s.sizes[layer]; ok {
		return size
	}
	return s.measure(ctx, filepath.Join(s.cfg.Dir, "layers", layer))
}

// pausedSize adds up the downloads that expireDownloads would remove, and notes their sizes.
func (s *Store) pausedSize(ctx context.Context, sizes map[string]tree.Usage) (all tree.Usage) {
	dir := filepath.Join(s.cfg.Dir, "downloads")
	entries, err := os.ReadDir(dir)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		s.logger.Debug("unfinished downloads not listed", "error", err)
	}
	for _, e := range entries {
		info, gone := e.Info()
		if gone != nil || time.Since(info.ModTime()).Abs() < downloadPause {
			continue
		}
		st, busy := s.lockDownload(filepath.Join(dir, e.Name()))
		if busy != nil {
			continue
		}
		_ = st.lock.Close() // read only
		key := fmt.Sprint(e.Name(), " ", info.ModTime().UnixNano())
		size, known := s.sizes[key]
		if !known {
			size = s.measure(ctx, st.dir)
		}
		sizes[key] = size
		all = all.Add(size)
	}
	return all
}

func (st *staging) pin(diff string) error {
	return os.WriteFile(filepath.Join(st.dir, pinPrefix+hexOf(diff)), nil, 0o600)
}

// withPinned adds the layers of arriving images to those of containers.
func (s *Store) withPinned(inUse func() ([]string, error)) func() ([]string, error) {
	return func() ([]string, error) {
		used, err := inUse()
		used = slices.Clone(used)
		for _, staged := range []string{"tmp/stage-*/", "downloads/*/"} {
			pins, globErr := fs.Glob(os.DirFS(s.cfg.Dir), staged+pinPrefix+"*")
			err = errors.Join(err, globErr)
			for _, pin := range pins {
				used = append(used, strings.TrimPrefix(filepath.Base(pin), pinPrefix))
			}
		}
		return used, err
	}
}
