package volumetask

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/agent/volume/restic"
	"github.com/shepherd-project/shepherd/agent/volume/staging"
	"github.com/shepherd-project/shepherd/agent/volume/treecopy"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
)

// fill restores the task's snapshots into their new volumes.
func (t *task) fill(ctx context.Context) error {
	for _, v := range t.Volumes {
		if err := t.fillVolume(ctx, v); err != nil {
			return err
		}
	}
	return nil
}

func (t *task) fillVolume(ctx context.Context, v volumebackup.Volume) error {
	pv, err := t.find(ctx, v.Name)
	if err != nil {
		return err
	}
	return t.cfg.Volumes.Fill(ctx, pv, func(dir string) (string, error) {
		t.setProgress("downloading", 0, v.Bytes)
		job, err := t.job(v, dir, dir, func(done, _ int64) { t.setProgress("downloading", min(done, v.Bytes), v.Bytes) })
		if err != nil {
			return "", err
		}
		if err := t.restore(ctx, job, v, pv.Spec.Capacity.Storage().Value()); err != nil {
			return "", err
		}
		t.setProgress("syncing", v.Bytes, v.Bytes)
		if now := t.cfg.Known.Find(v.Name); now == nil || now.UID != pv.UID || now.DeletionTimestamp != nil {
			return "", fmt.Errorf("volume %s was deleted", v.Name) // nobody would remove its data
		}
		return filepath.Join(dir, restic.DataDir), nil
	})
}

// restore takes the slower way, which needs no space for holes, unless the disk has ample room for them.
func (t *task) restore(ctx context.Context, job restic.Job, v volumebackup.Volume, capacity int64) error {
	if t.hasAmpleSpace(v.Bytes) {
		return t.restic.Restore(ctx, job, v.Snapshot)
	}
	if noFUSE := restic.CheckFUSE(job.Dir); noFUSE != nil {
		need := v.Bytes
		if t.restic.RestoresHoles() { // what exceeds the volume's size is likely to be holes
			need = min(need, capacity)
		}
		if err := t.disk.ask(ctx, tree.Usage{Bytes: need}); err != nil {
			return fmt.Errorf("%w (holes in files count, because FUSE is unavailable: %v)", err, noFUSE)
		}
		return t.restic.Restore(ctx, job, v.Snapshot)
	}
	least, err := t.restic.StoredBytes(ctx, job, v.Snapshot)
	if err != nil {
		return err
	}
	err = t.disk.ask(ctx, tree.Usage{Bytes: max(least, min(v.Bytes, capacity))}) // the stored bytes are compressed
	if errors.Is(err, treecopy.ErrNoSpace) {                                     // the rest may be holes
		err = t.disk.ask(ctx, tree.Usage{Bytes: least})
	}
	if err != nil {
		return err
	}
	return t.restic.RestoreSparse(ctx, job, v.Snapshot)
}

func (t *task) hasAmpleSpace(bytes int64) bool { return t.disk.has(bytes + bytes/4) }

// tryRestore restores the top directory of a new snapshot, in the way that a fill would take now. It finds what
// makes every restore on this node fail, which no reading of the repository can show.
func (t *task) tryRestore(ctx context.Context, v *staged) error {
	t.setProgress("testing a restore", 0, 0)
	dir := staging.Backup(t.cfg.LocalDir) // it has restic's cache
	job, err := t.job(v.Volume, dir, dir, func(_, _ int64) {})
	if err != nil {
		return err
	}
	job.Trial = true
	restore := t.restic.Restore
	if !t.hasAmpleSpace(v.snapshot.Bytes) && restic.CheckFUSE(dir) == nil {
		restore = t.restic.RestoreSparse
	}
	if err := restore(ctx, job, v.snapshot.ID); err != nil {
		return err
	}
	if _, err := os.Lstat(filepath.Join(dir, restic.DataDir)); err != nil {
		return fmt.Errorf("restic has restored nothing: %w", err)
	}
	return nil
}

func explainFill(err error, localDir string) error {
	if errors.Is(err, treecopy.ErrNoSpace) {
		return fmt.Errorf("%w. Free space on the disk of %s, or restore to another node", err, localDir)
	}
	return err
}
