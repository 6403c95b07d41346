package image

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/api/wire/imported"
)

// Needed says what no garbage collection may remove.
type Needed struct {
	// Refs are the references that pods need. Layers is as inUse for Prune.
	Refs   []string
	Layers func() ([]string, error)
}

// GCResult lists the references that a garbage collection has removed.
type GCResult struct {
	Pulled, Imported []string
	Freed            tree.Usage
}

// MarkUsed records that pods use these references now. The time is that of the manifest's file,
// so it survives restarts and needs no space.
func (s *Store) MarkUsed(refs ...string) error {
	t, err := s.refs.load()
	if err != nil {
		return err
	}
	for _, rec := range t.findAll(refs) {
		s.touch(rec.Manifest)
	}
	return nil
}

// idle returns the time since an image's last use, or since its arrival.
func (s *Store) idle(rec record, now time.Time) time.Duration {
	var lastUsed time.Time
	if info, err := os.Stat(s.blobPath(rec.Manifest)); err == nil {
		lastUsed = info.ModTime()
	}
	return now.Sub(lastUsed).Abs()
}

func (s *Store) touch(manifest string) {
	if err := os.Chtimes(s.blobPath(manifest), time.Time{}, time.Now()); err != nil {
		s.logger.Debug("last use of an image not recorded", "error", err)
	}
}

func (t *table) findAll(refs []string) (out []record) {
	for _, ref := range refs {
		if full, err := Normalize(ref); err == nil { // an invalid reference names no image
			out = append(out, t.find(full)...)
			if isReserved(full) {
				out = append(out, t.knownAs(full)...)
			}
		}
	}
	return out
}

// Collect removes what Unused has listed, unless it has come to be needed. It works on a disk without a free byte:
// it removes the layers, which makes their images absent, and writes the table afterwards.
func (s *Store) Collect(ctx context.Context, needed Needed, planned []diskspace.Kept) (GCResult, error) {
	unlock, err := s.gc.lock(ctx, "")
	if err != nil {
		return GCResult{}, err
	}
	defer unlock()
	t, err := s.refs.load()
	if err != nil {
		return GCResult{}, err
	}
	isPlanned := func(name string) bool {
		return slices.ContainsFunc(planned, func(k diskspace.Kept) bool { return k.Name == name })
	}
	var result GCResult
	if isPlanned(pausedDownloads) {
		if result.Freed, err = s.expireDownloads(ctx, downloadPause); err != nil {
			s.logger.Warn("unfinished downloads not removed", "error", err)
		}
	}
	users, err := s.layerUsers(t, needed)
	if err != nil {
		return result, err
	}
	victims := users.orphans()
	for ref, rec := range t.Refs {
		if isPlanned(ref) {
			victims = append(victims, users.release(rec)...)
		}
	}
	if len(victims) == 0 {
		return result, nil
	}
	sizes := map[string]tree.Usage{}
	for _, layer := range victims {
		sizes[layer] = s.layerSize(ctx, layer)
	}
	moved, err := s.trashLayers(s.withPinned(needed.Layers), func(now *table) []string {
		for ref, rec := range now.Refs { // spare what has arrived since the plan, or has come into use
			if old := t.Refs[ref]; old.Pulled != rec.Pulled || rec.Use == imported.Kept || !slices.Equal(old.Layers, rec.Layers) {
				victims = slices.DeleteFunc(victims, rec.hasLayer)
			}
		}
		return victims
	})
	for _, layer := range moved {
		result.Freed = result.Freed.Add(sizes[layer])
	}
	for _, ref := range slices.Sorted(maps.Keys(t.Refs)) {
		switch rec := t.Refs[ref]; {
		case !slices.ContainsFunc(moved, rec.hasLayer):
		case rec.Pulled:
			result.Pulled = append(result.Pulled, ref)
		default:
			result.Imported = append(result.Imported, ref)
		}
	}
	return result, errors.Join(err, s.Sweep(ctx), s.refs.update(s.forgetIncomplete))
}

func (s *Store) forgetIncomplete(t *table) error {
	maps.DeleteFunc(t.Refs, func(_ string, rec record) bool {
		return slices.ContainsFunc(rec.Layers, func(diff string) bool {
			_, err := os.Lstat(filepath.Join(s.cfg.Dir, "layers", hexOf(diff)))
			return errors.Is(err, fs.ErrNotExist)
		})
	})
	return nil
}

// receiving says whether a pull or an import is unfinished, in any process. The space that it takes
// may come back, so it is no reason to give up imported images.
func (s *Store) receiving() bool {
	return slices.ContainsFunc([]string{"tmp/stage-*", "downloads/*"}, func(pattern string) bool {
		found, err := fs.Glob(os.DirFS(s.cfg.Dir), pattern)
		return err != nil || len(found) > 0
	})
}

func (s *Store) measure(ctx context.Context, dir string) tree.Usage {
	size, err := tree.Measure(ctx, dir)
	if err != nil {
		s.logger.Debug("layer measured only in part", "error", err)
	}
	return size
}

// trashLayers moves the chosen layers to where Sweep removes them, and then asks which are in use.
// A container records its layers before it mounts them. So if one began to start meanwhile, either
// its layers are moved back, or it does not find them and is started again.
func (s *Store) trashLayers(inUse func() ([]string, error), choose func(*table) []string) (moved []string, err error) {
	lock, err := s.refs.lock()
	if err != nil {
		return nil, err
	}
	defer lock.Close()
	t, err := s.refs.load()
	if err != nil {
		return nil, err
	}
	dir, trash := filepath.Join(s.cfg.Dir, "layers"), s.trashPath()
	for _, layer := range choose(t) {
		if failed := os.Rename(filepath.Join(dir, layer), trash+layer); failed == nil {
			moved = append(moved, layer)
		} else if !errors.Is(failed, fs.ErrNotExist) {
			err = errors.Join(err, failed)
		}
	}
	used, unknown := inUse()
	moved = slices.DeleteFunc(moved, func(layer string) bool {
		back := unknown != nil || slices.ContainsFunc(used, func(path string) bool { return filepath.Base(path) == layer })
		if back {
			err = errors.Join(err, os.Rename(trash+layer, filepath.Join(dir, layer)))
		}
		return back
	})
	return moved, errors.Join(err, unknown, s.pruneRecipes())
}
