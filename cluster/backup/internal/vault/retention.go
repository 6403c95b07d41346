package vault

import (
	"context"
	"fmt"
	"slices"

	"github.com/shepherd-project/shepherd/api/volumebackup"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/restic"
	"github.com/shepherd-project/shepherd/fsm"
)

// Retention removes the old backups of one claim. Nothing else may use its repositories meanwhile.
// It leaves alone the backups of other claims that have had the name.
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
	// AcceptShrink is the claim's volumebackup.AnnotationAcceptShrink.
	AcceptShrink string
	// Allow is asked before each change.
	Allow func(context.Context) error
}

// Apply removes the backups beyond Keep, and the snapshots that are no backups. It returns the number
// of snapshots that it has removed; their data stays until a prune.
// It stops at the first failure, and can be repeated.
func (r Retention) Apply(ctx context.Context) (removed int, err error) {
	all, err := Catalog(ctx, r.Repository.Store, r.Newest.Cluster, r.Newest.Namespace, r.Newest.Claim)
	if err != nil {
		return 0, err
	}
	i := slices.IndexFunc(all, func(b volumebackup.Backup) bool { return b.Snapshot == r.Newest.Snapshot })
	if i < 0 {
		return 0, fmt.Errorf("the catalog in %s lacks the newest backup", r.Repository.Store)
	}
	owner := all[i].Owner()
	kept, expired := r.split(slices.DeleteFunc(all, func(b volumebackup.Backup) bool { return b.Owner() != owner }))
	remover := Remover{Store: r.Repository.Store, Allow: r.Allow}
	if err := remover.Remove(ctx, expired, kept); err != nil {
		return 0, err
	}
	snapshots, err := r.Repository.IDs(ctx, restic.Snapshots)
	if err != nil {
		return 0, err
	}
	surplus := slices.DeleteFunc(snapshots, func(id string) bool {
		return slices.ContainsFunc(kept, func(b volumebackup.Backup) bool { return b.Snapshot == id })
	})
	for _, id := range surplus {
		if err := remover.remove(ctx, r.Repository.name(restic.Snapshots, id)); err != nil {
			return 0, err
		}
	}
	return len(surplus), nil
}

// split takes backups with the newest first. Those of other restore epochs stay: their cluster may
// still run, and they let an administrator choose again.
func (r Retention) split(all []volumebackup.Backup) (kept, expired []volumebackup.Backup) {
	candidates := slices.DeleteFunc(slices.Clone(all), func(b volumebackup.Backup) bool {
		return b.Revision > r.Newest.Revision || slices.Contains(r.Damaged, b.Revision)
	})
	full := volumebackup.Fuller(candidates, r.AcceptShrink)
	room := r.Keep - 1
	for _, b := range all {
		switch {
		case b.Revision>>fsm.EpochBits != r.Newest.Revision>>fsm.EpochBits, b.Revision >= r.Newest.Revision:
			kept = append(kept, b)
		case room > 0 && slices.Contains(r.Damaged, b.Revision):
			kept = append(kept, b)
		case room > 0:
			kept, room = append(kept, b), room-1
		case slices.Contains(full, b):
			kept = append(kept, b)
		default:
			expired = append(expired, b)
		}
	}
	return kept, expired
}
