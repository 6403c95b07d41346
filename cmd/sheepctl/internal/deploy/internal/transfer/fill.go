package transfer

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
)

// FillVolumes lets the new nodes fill the volumes that they lack from the newest backups.
func (x *Transfer) FillVolumes(ctx context.Context) error {
	volumes, err := x.Volumes(ctx)
	if err != nil {
		return err
	}
	present, err := Arrived(ctx, volumes)
	all := slices.Clone(volumes)
	volumes = slices.DeleteFunc(volumes, func(v LocalVolume) bool {
		return present[v.Name] || resource.NodeOfVolume(v.PersistentVolume) != v.Node()
	})
	if err != nil || len(volumes) == 0 {
		return err
	}
	x.recordHandovers(ctx, volumes)
	backups, unlisted := x.AwaitCatalog(ctx)
	fills, err := x.Fills(ctx)
	if err := errors.Join(err, x.ReadMembers(ctx, all, present), x.FindLater(ctx, volumes, backups)); err != nil {
		return err
	}
	for _, v := range volumes {
		outcome := x.Of(v.Claim)
		b, saved := volumebackup.NewestOf(backups, &v.Owner)
		if saved {
			outcome.backup = &b
		} else if offer := OfferEarlierBackup(&v.Owner, backups, time.Now()); offer != "" {
			outcome.offer = offer
		}
		outcome.Absent = true
		outcome.failures = fills[v.Name].Failures
		isBeingFilled := isFilling(fills[v.Name])
		switch set := x.Members.Undecided(&v.Owner, backups); {
		case isBeingFilled && v.Waits(): // an operator has chosen the backup
		case outcome.Later != nil && !isBeingFilled: // CheckVolumes reports it
		case unlisted != nil:
			outcome.Refused = fmt.Errorf("its backups cannot be listed: %w", unlisted)
		case set != nil && isBeingFilled: // the operator may have chosen another backup than the newest
		case set != nil:
			outcome.Undecided = set
		case saved && !b.Dump: // an application would take a directory with a dump for an empty one
			x.Filled = append(x.Filled, b)
			x.Lost = append(x.Lost, DoubtsAbout(v, all, present, backups, time.Now())...)
			x.Say("restoring %s on node %s", v, v.Node())
			outcome.Refused = x.First().Request(ctx, http.MethodPost, volumebackup.PathRestore, volumebackup.RestoreRequest{
				Namespace: b.Namespace, Claim: b.Claim, Snapshot: b.Snapshot, Into: v.Owner.Name, InPlace: true,
			}, nil)
		}
	}
	if volumes, err = x.Volumes(ctx); err != nil {
		return err
	}
	x.recordHandovers(ctx, volumes)
	return ctx.Err()
}

// Catalog lists the volume backups, the newest first.
func (x *Transfer) Catalog(ctx context.Context) (backups []volumebackup.Backup, err error) {
	err = x.First().Get(ctx, volumebackup.PathCatalog, &backups)
	return backups, err
}

// AwaitCatalog gives the servers a moment to reach the target.
func (x *Transfer) AwaitCatalog(ctx context.Context) (backups []volumebackup.Backup, err error) {
	err = x.Await(ctx, min(x.Timeout, 15*time.Second), 1, func() (err error) {
		backups, err = x.Catalog(ctx)
		return err
	})
	return backups, err
}

// Fills are by the name of the volume.
func (x *Transfer) Fills(ctx context.Context) (map[string]volumebackup.Restore, error) {
	var status volumebackup.Status
	if err := x.First().Get(ctx, volumebackup.PathStatus, &status); err != nil {
		return nil, err
	}
	fills := map[string]volumebackup.Restore{}
	for _, r := range status.Restores {
		fills[r.Volume] = r
	}
	return fills, nil
}

func isFilling(r volumebackup.Restore) bool { return r.Volume != "" && !r.Done }
