package vault

import (
	"context"
	"fmt"
	"path"
	"slices"

	"github.com/shepherd-project/shepherd/api/volumebackup"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/restic"
	"github.com/shepherd-project/shepherd/fsm"
)

// Retention removes the old backups of one claim. Nothing else may use its repositories meanwhile.
//
// Invariant: only the catalog, which servers write, decides what stays. The snapshots and dates that
// a node has put into the repository count for nothing.
type Retention struct {
	// Repository holds Newest, which has been checked.
	Repository *Repository
	Newest     volumebackup.Backup
	Keep       int
	// Damaged are the revisions of backups that have failed their check. They do not count towards Keep.
	Damaged []uint64
	// Allow is asked before each change.
	Allow func(context.Context) error
}

// Apply removes the backups beyond Keep, the snapshots that are no backups, and the data that only
// those had. It stops at the first failure, and can be repeated.
func (r Retention) Apply(ctx context.Context) error {
	all, err := Catalog(ctx, r.Repository.Store, r.Newest.Cluster, r.Newest.Namespace, r.Newest.Claim)
	if err != nil {
		return err
	}
	if !slices.ContainsFunc(all, func(b volumebackup.Backup) bool { return b.Snapshot == r.Newest.Snapshot }) {
		return fmt.Errorf("the catalog in %s lacks the newest backup", r.Repository.Store)
	}
	kept, expired := r.split(all)
	for _, b := range slices.Backward(expired) {
		if err := r.expire(ctx, b, kept); err != nil {
			return err
		}
	}
	snapshots, err := r.Repository.IDs(ctx, restic.Snapshots)
	if err != nil {
		return err
	}
	surplus := slices.DeleteFunc(snapshots, func(id string) bool {
		return slices.ContainsFunc(kept, func(b volumebackup.Backup) bool { return b.Snapshot == id })
	})
	for _, id := range surplus {
		if err := r.remove(ctx, r.Repository.name(restic.Snapshots, id)); err != nil {
			return err
		}
	}
	if len(surplus) == 0 {
		return nil
	}
	// The limit bounds the time, and the traffic through the leader. The next prune goes on.
	return r.Repository.Run(ctx, Command{Args: []string{"prune", "--max-unused", "10%", "--max-repack-size", "4G"}, Allow: r.Allow})
}

// split takes backups with the newest first. Those of other restore epochs stay: their cluster may
// still run, and they let an administrator choose again.
func (r Retention) split(all []volumebackup.Backup) (kept, expired []volumebackup.Backup) {
	room := r.Keep - 1
	for _, b := range all {
		switch {
		case b.Revision>>fsm.EpochBits != r.Newest.Revision>>fsm.EpochBits, b.Revision >= r.Newest.Revision:
			kept = append(kept, b)
		case room > 0 && slices.Contains(r.Damaged, b.Revision):
			kept = append(kept, b)
		case room > 0:
			kept, room = append(kept, b), room-1
		default:
			expired = append(expired, b)
		}
	}
	return kept, expired
}

// expire removes a backup from the catalog. A repository that was replaced, as by a new passphrase,
// goes with its last backup.
func (r Retention) expire(ctx context.Context, b volumebackup.Backup, kept []volumebackup.Backup) error {
	if !slices.ContainsFunc(kept, func(k volumebackup.Backup) bool { return k.Repository == b.Repository }) {
		files, err := r.Repository.Store.Walk(ctx, b.Repository)
		if err != nil {
			return err
		}
		for _, f := range files {
			if err := r.remove(ctx, path.Join(b.Repository, f.Name)); err != nil {
				return err
			}
		}
	}
	return r.remove(ctx, entryName(b))
}

func (r Retention) remove(ctx context.Context, name string) error {
	if err := r.Allow(ctx); err != nil {
		return err
	}
	return r.Repository.Store.Delete(ctx, name)
}
