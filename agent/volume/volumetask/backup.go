package volumetask

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"time"

	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/agent/volume/freezer"
	"github.com/shepherd-project/shepherd/agent/volume/restic"
	"github.com/shepherd-project/shepherd/agent/volume/staging"
	"github.com/shepherd-project/shepherd/agent/volume/treecopy"
	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/volume/replica"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
)

// staged is a volume on its way into a snapshot.
type staged struct {
	volumebackup.Volume
	source string // empty for a replicated volume, until it is mounted
	dir    string // holds restic.DataDir
	dump   *dump  // nil if its files are copied
	time   time.Time
	// snapshot is that of the latest upload, which may be incomplete until the backup has succeeded.
	snapshot restic.Snapshot
}

// backup saves all volumes of the task.
func (t *task) backup(ctx context.Context) (err error) {
	dir := staging.Backup(t.cfg.LocalDir)
	volumes, err := t.resolve(ctx, dir)
	if err != nil {
		return err
	}
	if err := tree.Remove(ctx, dir); err != nil {
		return err
	}
	defer func() {
		if err := tree.Remove(context.WithoutCancel(ctx), dir); err != nil {
			t.logger.Warn("cannot remove the staging directory of a backup; the next one tries again", "error", err)
		}
	}()
	var copied []*staged
	for _, v := range volumes {
		if err := os.MkdirAll(v.dir, 0o700); err != nil {
			return err
		}
		if v.dump == nil {
			copied = append(copied, v)
		} else if err := t.runDump(ctx, v); err != nil {
			return err
		}
	}
	if err := t.saveFiles(ctx, copied); err != nil {
		return err
	}
	for _, v := range volumes {
		if v.dump != nil {
			if err := t.upload(ctx, v, nil); err != nil {
				return err
			}
		}
		if t.cut != nil && t.cut.id != "" {
			v.time = t.cut.instant // so that no time lies between the backups of a cut
		}
		t.result.Snapshots = append(t.result.Snapshots, volumebackup.Snapshot{
			Volume: v.Name, ID: v.snapshot.ID, Bytes: v.snapshot.Bytes, Time: v.time, Dump: v.dump != nil,
		})
	}
	if t.cut != nil {
		t.result.Cut, t.result.Apart = t.cut.outcome()
	}
	// The snapshots count in any case, because another node or another restic may restore them.
	if err := t.tryRestore(ctx, volumes[0]); err != nil {
		t.result.RestoreError = input.ErrorLine(err)
		t.logger.Warn("the trial restore of a backup failed", "claims", t.claims(), "error", t.result.RestoreError)
	}
	return nil
}

// saveFiles uploads the volumes' files as of one instant.
func (t *task) saveFiles(ctx context.Context, volumes []*staged) error {
	upload := func() error {
		for _, v := range volumes {
			if err := t.upload(ctx, v, nil); err != nil {
				return err
			}
		}
		return nil
	}
	local := slices.DeleteFunc(slices.Clone(volumes), func(v *staged) bool { return v.source == "" })
	var whyWhole string
	switch {
	case len(volumes) == 0:
		return nil
	case len(local) == 0:
		return t.fromSnapshots(ctx, volumes, upload)
	case len(local) < len(volumes): // a mount during the whole upload would keep that volume from moving
		whyWhole = "the pod also has a replicated volume"
	default:
		err := restic.CheckFUSE(volumes[0].dir)
		if err == nil {
			return t.fromViews(ctx, volumes)
		}
		whyWhole = "FUSE is unavailable: " + err.Error()
	}
	t.logger.Info("the backup stages a whole copy", "claims", t.claims(), "cause", whyWhole)
	err := t.withSources(volumes, func() error { return t.copy(ctx, volumes) })
	if errors.Is(err, treecopy.ErrNoSpace) {
		return fmt.Errorf("%w (all files are copied, because %s)", err, whyWhole)
	}
	if err != nil {
		return err
	}
	return upload()
}

// fromViews stages only the files that are changing.
func (t *task) fromViews(ctx context.Context, volumes []*staged) error {
	r, err := t.copyRequest(ctx, volumes)
	if err != nil {
		return err
	}
	var failedUpload error
	result, err := treecopy.Serve(ctx, r, func(result treecopy.Result, views []*treecopy.View) error {
		for i, v := range volumes {
			v.time = result.Time
			if err := t.upload(ctx, v, views[i]); err != nil && !errors.Is(err, treecopy.ErrStale) {
				failedUpload = err
				return err
			}
		}
		stale := slices.ContainsFunc(views, func(v *treecopy.View) bool { return v.Err() != nil })
		if t.cut != nil && t.cut.repeats(ctx, stale) && !stale {
			return treecopy.ErrStale
		}
		return nil
	})
	t.result.Pause = result.Pause
	if err != nil && failedUpload == nil {
		return fmt.Errorf("no consistent copy: %w", err)
	}
	return err
}

// fromSnapshots stages replicated volumes without a copy, and pauses no pod.
func (t *task) fromSnapshots(ctx context.Context, volumes []*staged, upload func() error) error {
	var names []string
	for _, v := range volumes {
		names = append(names, v.Name)
	}
	at := time.Now()
	return t.cfg.Replicas.Snapshot(ctx, names, func(roots []string) error {
		for i, v := range volumes {
			v.dir, v.time = roots[i], at
		}
		return upload()
	})
}

// withSources mounts the replicated volumes among local ones, which are copied with them at one instant.
func (t *task) withSources(volumes []*staged, do func() error) error {
	i := slices.IndexFunc(volumes, func(v *staged) bool { return v.source == "" })
	if i < 0 {
		return do()
	}
	return t.cfg.Replicas.Read(volumes[i].Name, func(dir string) error {
		volumes[i].source = dir
		return t.withSources(volumes, do)
	})
}

// resolve finds the directory and the dump command of each volume.
func (t *task) resolve(ctx context.Context, dir string) (volumes []*staged, err error) {
	pods := t.pods(ctx)
	for i, v := range t.Volumes {
		pv, err := t.find(ctx, v.Name)
		if err != nil {
			return nil, err
		}
		s := &staged{Volume: v, dir: filepath.Join(dir, strconv.Itoa(i))}
		if !replica.Is(pv) {
			s.source, err = t.cfg.Volumes.Find(pv)
		}
		if errors.Is(err, fs.ErrNotExist) { // an empty backup would displace those with the data
			return nil, fmt.Errorf("claim %s/%s has no directory on this node: start a pod that uses it, or restore it if its data was lost", v.Namespace, v.Claim)
		}
		if err != nil {
			return nil, err
		}
		s.dump, err = dumpOf(pods, v)
		if err != nil {
			return nil, err
		}
		volumes = append(volumes, s)
	}
	return volumes, nil
}

func (t *task) copyRequest(ctx context.Context, volumes []*staged) (treecopy.Request, error) {
	t.setProgress("copying", 0, 0)
	r := treecopy.Request{Dir: filepath.Join(staging.Backup(t.cfg.LocalDir), "objects"), Spare: t.disk.spare}
	r.Ask = func(more tree.Usage) error { return t.disk.ask(ctx, more) }
	var claims []volumebackup.Volume
	for _, v := range volumes {
		claims = append(claims, v.Volume)
		r.Trees = append(r.Trees, treecopy.Tree{Source: v.source, Target: filepath.Join(v.dir, restic.DataDir)})
	}
	r.Pause = func(ctx context.Context) (func() (time.Duration, error), error) { return t.pause(ctx, claims) }
	r.Progress = func(done, total int64) { t.setProgress("copying", done, total) }
	if t.Set != "" {
		t.cut = newCut(t.meet, r.Pause)
		r.Peers = t.cut
	}
	var err error
	r.PauseLimit, err = pauseLimit(writers(t.pods(ctx), claims))
	if err != nil {
		return r, err
	}
	return r, os.Mkdir(r.Dir, 0o700)
}

// copy stages all files of the volumes.
func (t *task) copy(ctx context.Context, volumes []*staged) error {
	r, err := t.copyRequest(ctx, volumes)
	if err != nil {
		return err
	}
	result, err := treecopy.Copy(ctx, r)
	t.result.Pause = result.Pause
	if err != nil {
		return fmt.Errorf("no consistent copy: %w", err)
	}
	for _, v := range volumes {
		v.time = result.Time
	}
	return nil
}

// upload saves the view, or without one the volume's staged directory.
func (t *task) upload(ctx context.Context, v *staged, view *treecopy.View) error {
	progress := func(done, total int64) { t.setProgress("uploading", done, total) }
	progress(0, 0)
	job, err := t.job(v.Volume, staging.Backup(t.cfg.LocalDir), v.dir, progress)
	switch {
	case err != nil:
	case view != nil:
		v.snapshot, err = t.restic.BackupView(ctx, job, v.time, view, v.snapshot.ID)
	default:
		v.snapshot, err = t.restic.Backup(ctx, job, v.time)
	}
	if err != nil {
		return fmt.Errorf("upload claim %s/%s: %w", v.Namespace, v.Claim, err)
	}
	return nil
}

// explainBackup adds the remedy to an error.
func explainBackup(err error, localDir string) error {
	const useDump = "name a dump command in the pod's annotation " + annotationCommand
	switch {
	case errors.Is(err, treecopy.ErrNoSpace):
		return fmt.Errorf("%w. Free space on the disk of %s, or use XFS or Btrfs there, where a copy takes almost none", err, localDir)
	case errors.Is(err, treecopy.ErrTooSlow), errors.Is(err, freezer.ErrNotStopped):
		return fmt.Errorf("%w. Raise the pod's annotation %s, or %s", err, annotationPauseLimit, useDump)
	case errors.Is(err, freezer.ErrInterrupted):
		return fmt.Errorf("%w. If this repeats, stop what else freezes and thaws the containers", err)
	case errors.Is(err, treecopy.ErrChanged):
		return fmt.Errorf("%w. Stop what writes to the volume without its claim, such as a program on the node or a pod with a hostPath", err)
	case errors.Is(err, treecopy.ErrTooLarge):
		return fmt.Errorf("%w. Remove such files, or %s", err, useDump)
	}
	return err
}
