package backup

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/shepherd-project/shepherd/fsm"
)

// list returns the scheduled backups that are this keeper's to count and to remove, and those that were begun.
func (k *Keeper) list(ctx context.Context) (finished, begun []savedBackup, err error) {
	all, err := k.target.list(ctx)
	id, epoch := k.cfg.Source.CA.ClusterID(), k.cfg.Source.Store.View().Epoch()
	for _, b := range all {
		switch {
		case b.cluster != id:
		case (k.kind == KindS3 || k.kind == KindDirectory) && b.revision>>fsm.EpochBits != epoch:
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
		if k.isWhole(ctx, b) {
			return b, true
		}
	}
	return savedBackup{}, false
}

// isWhole reads a backup's checksum, once in the server's life unless its size changes.
func (k *Keeper) isWhole(ctx context.Context, b savedBackup) bool {
	if whole, known := k.whole.Load(b); known {
		return whole.(bool)
	}
	r, err := k.target.open(ctx, b.name)
	if err == nil {
		defer r.Close()
		var h Header
		source := &errorRecorder{r: r}
		if h, err = read(source, nil, nil); err == nil && h.ClusterID != b.cluster {
			err = fmt.Errorf("%w: it belongs to cluster %s", ErrDamaged, h.ClusterID)
		}
		if source.err == nil { // a read error may pass
			k.whole.Store(b, err == nil)
		}
	}
	if err != nil && ctx.Err() == nil {
		k.cfg.Logger.Warn("ignoring an invalid backup; check the disk and remove the file", "file", k.target.String()+"/"+b.name, "error", err)
	}
	return err == nil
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
func (k *Keeper) prune(ctx context.Context, latest savedBackup, finished, begun []savedBackup) []savedBackup {
	good := newestOthers(latest, finished)
	if k.kind == KindLocal { // those from before a restore let an administrator choose again
		good = slices.DeleteFunc(good, func(b savedBackup) bool { return b.revision>>fsm.EpochBits != latest.revision>>fsm.EpochBits })
	}
	if len(good) >= k.cfg.Keep { // otherwise none goes, and none needs to be read
		good = slices.DeleteFunc(good, func(b savedBackup) bool { return !k.isWhole(ctx, b) })
	}
	var errs []error
	remove := func(names []string) {
		for _, name := range names {
			err := k.target.remove(ctx, name)
			errs = append(errs, err)
			if i := slices.IndexFunc(finished, func(b savedBackup) bool { return b.name == name }); i >= 0 && err == nil {
				k.whole.Delete(finished[i])
				finished = slices.Delete(finished, i, i+1)
			}
		}
	}
	remove(toPrune(latest, k.cfg.Keep, good, begun))
	if k.free != nil {
		free, err := k.free()
		if errs = append(errs, err); err == nil {
			over := overShare(latest, finished, free)
			if remove(over); len(over) > 0 && len(newestOthers(latest, finished))+1 < k.cfg.Keep {
				k.update(func(s *keeperState) {
					s.warning = fmt.Sprintf("it keeps fewer than %d backups, because they may use only a tenth of the free disk space", k.cfg.Keep)
				})
			}
		}
	}
	if errs = slices.DeleteFunc(errs, func(err error) bool { return err == nil }); len(errs) > 0 && ctx.Err() == nil {
		k.results.WithLabelValues("unpruned").Inc()
		k.update(func(s *keeperState) { s.warning = "old backups could not be removed: " + oneLine(errs[0]) })
		k.cfg.Logger.Error("old backups could not be removed and take up space; remove them manually or correct the permissions", "target", k.target.String(), "error", errors.Join(errs...))
	}
	return finished
}
