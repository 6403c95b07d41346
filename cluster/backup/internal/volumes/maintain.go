package volumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/bucket"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/restic"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/vault"
)

const (
	// maintainTimeout limits the check and the prune of one repository.
	maintainTimeout = 2 * time.Hour
	// maxDamaged limits record.Damaged. With backupRetry, that many take ten days.
	maxDamaged = 500
	// maxSpoiled limits record.Spoiled.
	maxSpoiled = 20
)

// startMaintenance takes the claim that has waited longest. One restic at a time runs on a server.
func (l *leader) startMaintenance(w *world, claims []*claim) {
	var next *claim
	for _, c := range claims {
		if w.awaitsCheck(c) && !l.isStarting(c.node) && (next == nil || c.record.Newest.Revision < next.record.Newest.Revision) {
			next = c
		}
	}
	if next != nil && !l.hasJob(maintainJob) {
		own, record := *next, *next.record // the loop goes on reading the original
		own.record = &record
		l.spawn(maintainJob+next.name(), func(ctx context.Context) error { return l.maintain(ctx, w, &own) })
	}
}

// maintain reads a part of a claim's data back, and checks its newest backup. Only if all is sound, it removes old ones.
func (l *leader) maintain(ctx context.Context, w *world, c *claim) error {
	limited, cancel := context.WithTimeout(ctx, maintainTimeout)
	defer cancel()
	r := c.record
	repository := r.Repository.in(w.schedule.Store)
	r.Unchecked, r.Warning, r.Note = false, "", ""
	var errScrub error
	r.Scrub, errScrub = repository.ScrubPart(limited, r.Scrub, w.now, r.WasRequested)
	err := errScrub
	if !errors.Is(err, vault.ErrDamaged) {
		err = repository.Check(limited, r.Newest.Snapshot)
	}
	if r.Scrub.Unread != "" && !errors.Is(err, vault.ErrDamaged) { // the next check decides about that pack
		err = cmp.Or(errScrub, err)
	}
	switch {
	case errors.Is(err, vault.ErrDamaged):
		// restic would go on referring to data that is lost. If this is wrong, it costs one full upload.
		r.Scope, r.Target = "", ""
		r.Damaged = append([]uint64{r.Newest.Revision}, r.Damaged[:min(len(r.Damaged), maxDamaged-1)]...)
		r.Spoiled = append(r.Spoiled[max(0, len(r.Spoiled)-maxSpoiled+1):], repository.Path)
		r.fail(l.cfg.Node.Now(), fmt.Sprintf("the next backup begins a new repository, because %v", err), false)
	case errors.Is(err, restic.ErrMissing):
		r.failure = failure{}
		r.Warning = fmt.Sprintf("backups are not checked, and old ones are not removed, because restic is not installed on server %s: install it, or run `sheepctl cluster up`", l.cfg.Name)
	case err != nil:
		r.failure, r.Warning = failure{}, storedMessage("the newest backup was not checked, so old ones were not removed: "+err.Error())
	default:
		r.failure = failure{}
		if errScrub != nil {
			r.Warning = storedMessage("a part of the stored data was not read back: " + errScrub.Error())
		}
		if w.restoring(c) {
			break
		}
		err = l.removeOld(limited, w, c)
		if errors.Is(err, bucket.ErrDenied) {
			r.Note, err = "the key may not delete, so all volume backups stay", nil
		} else if err != nil {
			r.Warning = storedMessage("old backups could not be removed: " + err.Error())
		}
	}
	err = errors.Join(err, r.noteSpoiled(limited, w.schedule.Store))
	if ctx.Err() != nil {
		return ctx.Err()
	}
	if err != nil {
		l.cfg.Logger.Warn("a volume backup was not checked, or old ones were not removed", "claim", c.name(), "error", err)
	}
	change := new(change)
	change.save(r)
	return l.commit(ctx, l.term, change)
}

// noteSpoiled names the backups in damaged repositories, for as long as the catalog has any. They share their data, so
// each may lack some. They stay, because many can still be restored.
func (r *record) noteSpoiled(ctx context.Context, store vault.Store) error {
	if len(r.Spoiled) == 0 {
		return nil
	}
	backups, err := vault.Catalog(ctx, store, r.Newest.Cluster, r.Newest.Namespace)
	if err != nil {
		return err
	}
	backups = slices.DeleteFunc(backups, func(b volumebackup.Backup) bool { return !slices.Contains(r.Spoiled, b.Repository) })
	r.Spoiled = slices.DeleteFunc(slices.Clone(r.Spoiled), func(path string) bool {
		return !slices.ContainsFunc(backups, func(b volumebackup.Backup) bool { return b.Repository == path })
	})
	r.Damage = ""
	if len(backups) > 0 {
		r.Damage = fmt.Sprintf("%d backup(s) from %s to %s are in a damaged repository", len(backups),
			backups[len(backups)-1].Time.UTC().Format(time.RFC3339), backups[0].Time.UTC().Format(time.RFC3339))
	}
	return nil
}

// removeOld applies the retention, and now and then frees the space.
func (l *leader) removeOld(ctx context.Context, w *world, c *claim) error {
	r := c.record
	repository := r.Repository.in(w.schedule.Store)
	allow := func(ctx context.Context) error { return l.mayPrune(ctx, w, c) }
	neighbors, err := w.claimsIn(c.Namespace)
	if err != nil {
		return err
	}
	accepted := map[string]string{}
	for _, pvc := range neighbors {
		accepted[string(pvc.UID)] = pvc.Annotations[volumebackup.AnnotationAcceptShrink]
	}
	removed, err := vault.Retention{
		Repository: repository, Newest: r.Newest, Keep: w.schedule.Keep, Damaged: r.Damaged, Allow: allow,
		AcceptShrink: accepted,
	}.Apply(ctx)
	// A removal also proves that the key may delete. Without that permission, a prune would only add data.
	if err == nil && (removed > 0 || r.Pruned.Repository != repository.Path) {
		r.Pruned, err = repository.PruneIfDue(ctx, r.Pruned, w.now, allow)
	}
	return err
}

// mayPrune takes the place of restic's exclusive lock. No backup of the claim begins without a
// change of its record, and only the leader of this term could make one.
func (l *leader) mayPrune(ctx context.Context, before *world, c *claim) error {
	if err := l.cfg.Node.ReadIndex(ctx); err != nil {
		return err
	}
	w, err := l.world()
	if err != nil {
		return err
	}
	term, leading := l.cfg.Node.Leadership()
	o := w.view.Get(c.record.key)
	mayWrite := leading && term == l.term && w.writable()
	samePolicy := w.scope == before.scope && w.schedule.Keep == before.schedule.Keep
	sameRecord := o != nil && o.Modified == c.record.object.Modified
	if !mayWrite || !samePolicy || !sameRecord || w.restoring(c) {
		l.cancelJob(maintainJob + c.name())
		return errConflict
	}
	return nil
}

func (s *Service) cancelJob(name string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if cancel := s.jobs[name]; cancel != nil {
		cancel()
	}
}
