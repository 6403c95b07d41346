package replicas

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/agent/host/disks"
	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/agent/volume/replicas/drbd"
	"github.com/shepherd-project/shepherd/agent/volume/treecopy"
	"github.com/shepherd-project/shepherd/api/base/atomicfile"
	"github.com/shepherd-project/shepherd/api/volume/deletedvolume"
	"github.com/shepherd-project/shepherd/api/volume/replica"
)

// DataDir is the directory in a volume's file system that pods get. It has no lost+found, which
// PostgreSQL and others would refuse.
const DataDir = "data"

// unusedTimeout is how long a copy of a local volume waits for the end of its last pod.
const unusedTimeout = 2 * time.Minute

// partialDir holds a copy that is being created or erased. No volume's name begins with a dot.
func (w *worker) partialDir() string { return filepath.Join(w.cfg.DataDir, ".partial-"+w.name) }

// create makes the copy's directory appear whole, or not at all.
func (w *worker) create(ctx context.Context, v view, blank bool) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	w.mu.Lock()
	w.cancel = cancel
	w.mu.Unlock()
	r, dir := &v.record, w.partialDir()
	if err := w.erase(ctx); err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o700); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, tree.Remove(context.WithoutCancel(ctx), dir)) }()
	w.makeSpace(ctx, v, r.Size+drbd.MetadataSize)
	content := drbd.Content{Size: r.Size, Blank: blank}
	if r.New && r.IsCurrent(w.cfg.NodeName) {
		content.Fill = func(root string) error { return w.fill(ctx, r.Source, root) }
	}
	if err := w.cfg.Kernel.CreateCopy(ctx, r.Port, dir, content); err != nil {
		return err
	}
	if err := errors.Join(createMarker(dir, r.Epoch, r.Peer(w.cfg.NodeName).Node), atomicfile.SyncDir(dir)); err != nil {
		return err
	}
	if err := os.Rename(dir, w.dir()); err != nil {
		return err
	}
	return errors.Join(atomicfile.SyncDir(w.cfg.DataDir), atomicfile.SyncDir(filepath.Dir(w.cfg.DataDir)))
}

// makeSpace has kept data give way, but not to a deleted claim's volume. The allocation refuses what does not fit.
func (w *worker) makeSpace(ctx context.Context, v view, bytes int64) {
	if w.cfg.Disks == nil || bytes <= 0 || deletedvolume.Is(v.volume) {
		return
	}
	if err := w.cfg.Disks.Ask(ctx, w.cfg.DataDir, diskspace.Request{Purpose: diskspace.Copy, Size: tree.Usage{Bytes: bytes}}); err != nil {
		w.logger.Warn("cannot make room for a copy", "error", err)
	}
}

func (w *worker) interruptCreate() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.cancel != nil {
		w.cancel()
	}
}

// fill gives a new file system its directory: an empty one, or a copy of a local volume that no pod uses.
func (w *worker) fill(ctx context.Context, source, root string) error {
	target := filepath.Join(root, DataDir)
	if source == "" {
		return errors.Join(os.Mkdir(target, 0o777), os.Chmod(target, 0o777))
	}
	waiting, cancel := context.WithTimeout(ctx, unusedTimeout)
	defer cancel()
	from, err := w.cfg.LocalPath(waiting, source)
	if errors.Is(err, fs.ErrNotExist) {
		return fmt.Errorf("volume %s has no directory on this node", source)
	} else if err != nil {
		return err
	}
	objects, reported := filepath.Join(root, "objects"), 0
	if err := os.Mkdir(objects, 0o700); err != nil {
		return err
	}
	_, err = treecopy.Copy(ctx, treecopy.Request{
		Trees: []treecopy.Tree{{Source: from, Target: target}}, Dir: objects, PauseLimit: time.Hour,
		Pause: func(context.Context) (func() (time.Duration, error), error) {
			return func() (time.Duration, error) { return 0, nil }, nil
		},
		Spare: func() (tree.Usage, error) { return disks.Spare(root, diskspace.Essential) },
		Progress: func(done, total int64) {
			if percent := percentOf(done, total); percent > reported {
				reported = percent
				w.reportProgress(ctx, percent)
			}
		},
	})
	if errors.Is(err, treecopy.ErrNoSpace) {
		return fmt.Errorf("the data of volume %s does not fit: choose a larger size", source)
	} else if err != nil {
		return fmt.Errorf("copy volume %s: %w", source, err)
	}
	return tree.Remove(ctx, objects)
}

func (w *worker) reportProgress(ctx context.Context, percent int) {
	v, _ := w.cached(w.name)
	if r := v.record; v.valid && r.On(w.cfg.NodeName) != nil {
		r.On(w.cfg.NodeName).Percent = percent
		if err := w.write(ctx, v, r); err != nil {
			w.logger.Debug("cannot report the progress of a copy", "error", err)
		}
	}
}

// erase removes the files of a detached copy. The rename keeps a crash from leaving some of them.
func (w *worker) erase(ctx context.Context) error {
	if err := tree.Remove(ctx, w.partialDir()); err != nil {
		return err
	}
	if err := os.Rename(w.dir(), w.partialDir()); errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	w.logger.Info("erasing a copy of a replicated volume")
	return errors.Join(atomicfile.SyncDir(w.cfg.DataDir), tree.Remove(ctx, w.partialDir()))
}

func (w *worker) attach(ctx context.Context, r *replica.Record) error {
	if s, err := w.cfg.Kernel.Status(r.Port); err != nil {
		return err
	} else if s.Exists || slices.ContainsFunc(w.list(), func(o *worker) bool { return o.attached().Port == r.Port }) {
		return fmt.Errorf("%s belongs to another volume", r.Device())
	}
	fresh, err := newAttachment(r.Port)
	if err != nil {
		return err
	}
	if err := w.note(func(a *attachment) { *a = fresh }); err != nil {
		return err
	}
	w.replaced = false
	w.pairing.attachedAt, w.upkeep = time.Now(), upkeep{}
	if err := w.cfg.Kernel.Attach(ctx, r.Port, w.dir()); err != nil {
		return errors.Join(err, w.tearDown(ctx))
	}
	return nil
}

// distrustReplacedFiles is for files that were copied while DRBD wrote to the originals, and have taken their
// path. DRBD would take them for current at the next attachment. With the oldest marker they count as
// rolled back, so the peer replaces them. The originals may have been deleted, so they stay attached until then.
func (w *worker) distrustReplacedFiles() error {
	a := w.attached()
	if !a.exists() {
		return nil
	}
	replaced, err := w.cfg.Kernel.Replaced(a.Port, w.dir())
	if err != nil || !replaced {
		return err
	}
	w.logger.Warn("the files of a replicated volume were replaced while in use, so this copy is outdated")
	w.replaced = true
	return createMarker(w.dir(), 0, "")
}

func (w *worker) tearDownTask() task { return task{name: "detach", vital: true, do: w.tearDown} }

func (w *worker) tearDown(ctx context.Context) error {
	_, err := w.detach(ctx)
	return err
}

// detach ends the attachment, and needs no server. clean is as for drbd.Kernel.Detach.
//
// Invariant: no process sees a write complete that the volume will not keep. DRBD acknowledges held writes
// during a teardown, so the users are killed before. Once Ending is set, no user is added, and
// Manager.Check lets none of them start a container.
func (w *worker) detach(ctx context.Context) (clean bool, err error) {
	if err := w.note(func(a *attachment) { a.Ending = true }); err != nil {
		return false, err
	}
	a := w.attached()
	users := slices.Sorted(maps.Keys(a.Users))
	for _, uid := range users {
		w.logger.Warn("killing a pod, because this node's copy of its volume is being detached", "uid", uid)
		if err := w.cfg.Pods.Kill(ctx, uid); err != nil {
			return false, fmt.Errorf("kill pod %s: %w", uid, err)
		}
	}
	for _, uid := range users {
		if err := w.cfg.Pods.Unmount(uid, w.name, a.Users[uid]); err != nil {
			return false, err
		}
	}
	if err := w.cfg.Kernel.Unmount(a.Port); err != nil {
		return false, err
	}
	if clean, err = w.cfg.Kernel.Detach(ctx, a.Port, a.Link); err != nil {
		return false, err
	}
	defer w.publishPeers()
	return clean, w.note(func(a *attachment) { *a = attachment{} })
}
