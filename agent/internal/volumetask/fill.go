package volumetask

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"

	"github.com/shepherd-project/shepherd/agent/internal/restic"
	"github.com/shepherd-project/shepherd/agent/internal/treecopy"
	"github.com/shepherd-project/shepherd/api/volumebackup"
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
	return t.cfg.Volumes.FillLocal(ctx, pv, func(dir string) (string, error) {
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
	if t.disk.need(v.Bytes+v.Bytes/4) == nil {
		return t.restic.Restore(ctx, job, v.Snapshot)
	}
	if noFUSE := restic.CheckFUSE(job.Dir); noFUSE != nil {
		need := v.Bytes
		if t.restic.RestoresHoles() { // what exceeds the volume's size is likely to be holes
			need = min(need, capacity)
		}
		if err := t.disk.need(need); err != nil {
			return fmt.Errorf("%w (holes in files count, because FUSE is unavailable: %v)", err, noFUSE)
		}
		return t.restic.Restore(ctx, job, v.Snapshot)
	}
	least, err := t.restic.StoredBytes(ctx, job, v.Snapshot)
	if err != nil {
		return err
	}
	if err := t.disk.need(least); err != nil {
		return err
	}
	return t.restic.RestoreSparse(ctx, job, v.Snapshot)
}

func explainFill(err error, localDir string) error {
	if errors.Is(err, treecopy.ErrNoSpace) {
		return fmt.Errorf("%w. Free space on the disk of %s, or restore to another node", err, localDir)
	}
	return err
}
