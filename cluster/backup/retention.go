package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/shepherd-project/shepherd/cluster/backup/internal/bucket"
)

// list returns the scheduled backups that are this keeper's to count and to remove, and those that were begun.
func (k *Keeper) list(ctx context.Context) (finished, begun []savedBackup, err error) {
	all, err := k.target.list(ctx)
	id, epoch := k.cfg.Source.CA.ClusterID(), k.cfg.Source.Store.View().Epoch()
	for _, b := range all {
		switch {
		case b.cluster != id:
		case k.kind != KindLocal && b.epoch() != epoch:
			// A restored cluster has the ID and the target of its original, which may still run.
		case b.begun:
			begun = append(begun, b)
		default:
			finished = append(finished, b)
		}
	}
	return finished, begun, err
}

func (k *Keeper) newestWhole(ctx context.Context, finished []savedBackup) (savedBackup, bool) {
	for _, b := range latestFirst(k.cfg.Source.Cluster.Now(), finished) {
		if b.epoch() == k.cfg.Source.Store.View().Epoch() && k.isWhole(ctx, b) {
			return b, true
		}
	}
	return savedBackup{}, false
}

// isWhole reports whether a backup is known to be intact.
func (k *Keeper) isWhole(ctx context.Context, b savedBackup) bool {
	whole, err := k.verify(ctx, b)
	if err != nil && ctx.Err() == nil {
		k.cfg.Logger.Warn("a backup cannot be read now; it stays, and does not count", "file", k.target.String()+"/"+b.name, "error", err)
	}
	return whole
}

// verify reads a backup's checksum, once in the server's life unless its size changes. An error
// says nothing about the backup, and may pass.
func (k *Keeper) verify(ctx context.Context, b savedBackup) (bool, error) {
	if whole, known := k.whole.Load(b); known {
		return whole.(bool), nil
	}
	r, _, err := k.target.Range(ctx, b.name, 0, 0)
	if err != nil {
		return false, err
	}
	defer r.Close()
	source := &errorRecorder{r: r}
	h, err := read(source, nil, nil)
	if source.err != nil {
		return false, fmt.Errorf("read %s from %s: %w", b.name, k.target, source.err)
	}
	if err == nil && h.ClusterID != b.cluster {
		err = fmt.Errorf("%w: it belongs to cluster %s", ErrDamaged, h.ClusterID)
	}
	if err != nil {
		k.cfg.Logger.Warn("ignoring an invalid backup; check the disk and remove the file", "file", k.target.String()+"/"+b.name, "error", err)
	}
	k.whole.Store(b, err == nil)
	return err == nil, nil
}

// errorRecorder tells a transfer that broke from a backup that is damaged.
type errorRecorder struct {
	r   io.Reader
	err error
}

func (e *errorRecorder) Read(p []byte) (int, error) {
	n, err := e.r.Read(p)
	if err != nil && err != io.EOF {
		e.err = err
	}
	return n, err
}

// prune removes what the intact backup latest makes superfluous, and returns the finished ones
// that stay. A damaged backup neither counts nor goes, unless a local disk needs its space.
//
// Invariant: the latest intact backup is never removed, and only verified backups count towards Keep. If
// files were merely counted, a target that corrupts what it stores would replace every good backup with a
// bad one.
func (k *Keeper) prune(ctx context.Context, latest savedBackup, finished, begun []savedBackup) []savedBackup {
	if !k.mayDelete(ctx) {
		return finished
	}
	// Those from before a restore let an administrator choose again.
	otherEpoch := func(b savedBackup) bool { return b.epoch() != latest.epoch() }
	good := slices.DeleteFunc(newestOthers(latest, finished), otherEpoch)
	if len(good) >= k.retention.Newest { // otherwise none goes, and none needs to be read
		recorded := recordedIntact(k.cfg.Source.Store.View())
		good = slices.DeleteFunc(good, func(b savedBackup) bool { return !k.counts(ctx, b, recorded) })
	}
	defer func() { k.recordIntact(ctx, latest, finished) }()
	var errs []error
	remove := func(names []string) {
		for _, name := range names {
			err := k.target.Delete(ctx, name)
			if errors.Is(err, bucket.ErrDenied) {
				k.noteAppendOnly()
				return
			}
			errs = append(errs, err)
			if i := slices.IndexFunc(finished, func(b savedBackup) bool { return b.name == name }); i >= 0 && err == nil {
				k.whole.Delete(finished[i])
				finished = slices.Delete(finished, i, i+1)
			}
		}
	}
	remove(toPrune(latest, k.retention, good, begun))
	if k.diskSize != nil {
		size, err := k.diskSize()
		if errs = append(errs, err); err == nil {
			candidates := finished
			if k.cfg.Source.Store.View().RestoreUnconfirmed() {
				candidates = slices.DeleteFunc(slices.Clone(finished), otherEpoch)
			}
			over := overShare(latest, candidates, size, k.cfg.Interval)
			remove(over)
			if slices.ContainsFunc(good, func(b savedBackup) bool { return slices.Contains(over, b.name) }) {
				k.update(func(s *keeperState) {
					s.warning = fmt.Sprintf("it keeps fewer backups than --keep %s asks for, because they may use only a tenth of the disk", k.retention)
				})
			}
		}
	}
	if errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil }); len(errs) > 0 && ctx.Err() == nil {
		k.results.WithLabelValues("unpruned").Inc()
		k.update(func(s *keeperState) { s.warning = "old backups could not be removed: " + displayed(errs[0]) })
		k.cfg.Logger.Error("old backups could not be removed and take up space; remove them manually or correct the permissions", "target", k.target.String(), "error", errors.Join(errs...))
	}
	return finished
}
