package restore

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/access"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/dialogue"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/transfer"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
)

// announce says what the new machines take over, and what they cannot. All machines have their programs by now.
func (t *restore) announce(ctx context.Context) error {
	p, addresses := planSuccession(t.lineage, t.Hosts, t.x.Heirs, t.saved)
	t.Show(p)
	if err := t.x.AnnounceAddresses(ctx, addresses, t.saved.Sites, t.saved.Services); err != nil {
		return err
	}
	return session.Steps(ctx, t.announceData, t.planOwnership, t.announceProtections)
}

// announceData covers volumes and imported images.
func (t *restore) announceData(ctx context.Context) error {
	deleted, err := t.deletedVolumes(ctx)
	if err := errors.Join(err, t.readDisks(ctx)); err != nil {
		return err
	}
	changed := slices.DeleteFunc(boundClaims(t.saved.Volumes, t.saved.Claims), func(v transfer.LocalVolume) bool {
		l := t.disks.locate(v)
		return keeps(v, l) && len(l.Unused) == 0 && l.Newest.InUse
	})
	if len(t.x.Heirs)+len(deleted)+len(changed) == 0 {
		return nil
	}
	t.Show(planForeignVolumes(t.saved.Volumes, t.x.Heirs, t.Confirm || t.Rehearse))
	volumes := t.x.PickVolumes(t.saved.Volumes, t.saved.Claims)
	listing, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	backups, enabled, unknown := t.backup.VolumeBackups(listing)
	if !enabled {
		t.announceUnsavedImages()
	}
	t.Show(planLaterClaims(t.saved.Claims, backups, t.backup.Header.Created))
	t.disks.backups = backups
	later, decided := t.disks.plan(t.x.Measurer(ctx, false))
	t.Show(later)
	volumes = slices.DeleteFunc(volumes, func(v transfer.LocalVolume) bool { return slices.Contains(decided, v.Name) })
	present, errPresent := transfer.Arrived(ctx, volumes)
	replicas, errReplicas := t.lostVolumes(ctx)
	if err := errors.Join(errPresent, errReplicas); err != nil {
		return err
	}
	replicas = slices.DeleteFunc(replicas, func(v transfer.LostVolume) bool { return slices.Contains(decided, v.Name) })
	t.Show(planLostData(t.saved, volumes, present, replicas, backups, unknown, time.Now()))
	return nil
}

// announceUnsavedImages knows only the images that were imported through the API.
func (t *restore) announceUnsavedImages() {
	dialogue.About(transfer.RecordedImages(t.saved.ConfigMaps, t.lostNodes()), t.Cost, "these imported images are in no backup: %s. Unless a node still has them, import them again with `sheepctl image import --all-nodes`")
}

// planOwnership lets new nodes own VIPs before the restore is confirmed, if that can take none from the
// original cluster: each VIP is free on their network, and no program moves one in a cloud.
func (t *restore) planOwnership(ctx context.Context) error {
	first := t.First()
	vips := vipsToOwn(access.VIPOf(machine.Merged(first.Settings, first.Kept, first.Host.Wanted[layout.Server])), t.saved.Services)
	if t.Confirm || len(vips) == 0 || len(t.Services(func(s *machine.Service) bool { return s.Role == layout.Agent && machine.Missing(s) })) == 0 {
		return nil
	}
	var why error
	if access.HasFloatingIP(t.Connection) {
		why = errors.New("a floating IP would be taken from the old cluster, if that still runs")
	}
	for _, ip := range vips {
		if why == nil {
			why = access.CheckAddress(ctx, t.Connection, ip, true)
		}
	}
	if t.decided.MayOwnVIPs = why == nil; why != nil && ctx.Err() == nil {
		t.Say("warning: new nodes own no VIP until the restore is confirmed, which --confirm does: %v", why)
	}
	return ctx.Err()
}
