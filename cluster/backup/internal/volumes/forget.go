package volumes

import (
	"context"
	"errors"
	"net/http"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/util/validation"

	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/bucket"
	"github.com/shepherd-project/shepherd/cluster/backup/internal/vault"
)

// forgetStep is how long one request deletes. The client shows the progress, and asks again.
const forgetStep = 5 * time.Second

var errStepOver = errors.New("the time for this request is over")

// serveForget removes the backups of a deleted claim. Any server can, because nothing writes to them any more.
func (s *Service) serveForget(r *http.Request, req volumebackup.ForgetRequest) (volumebackup.Forgotten, error) {
	result, err := s.forget(r.Context(), req)
	if errors.Is(err, bucket.ErrDenied) {
		err = refusef("the schedule's key needs the permission to delete: %w", err)
	}
	return result, err
}

func (s *Service) forget(ctx context.Context, req volumebackup.ForgetRequest) (res volumebackup.Forgotten, err error) {
	for _, name := range []string{req.Namespace, req.Claim, req.Owner} {
		if len(validation.IsDNS1123Subdomain(name)) > 0 {
			return res, refusef("%q is no valid namespace, name or UID of a claim", name)
		}
	}
	w, err := s.currentWorld(ctx)
	if err != nil {
		return res, err
	}
	all, err := w.catalog(ctx, s.cfg.ClusterID, req.Namespace)
	if err != nil {
		return res, err
	}
	doomed := slices.DeleteFunc(slices.Clone(all), func(b volumebackup.Backup) bool {
		return b.Claim != req.Claim || b.Owner() != req.Owner
	})
	if err := w.mayForget(req, all); err != nil || req.DryRun {
		return res, err
	}
	start := time.Now()
	allow := func(ctx context.Context) error {
		if res.Files == 0 {
			start = time.Now() // a slow listing must not use up the step
		}
		if time.Since(start) > forgetStep {
			return errStepOver
		}
		now, err := s.currentWorld(ctx)
		if err != nil {
			return err
		}
		res.Files++
		return now.mayForget(req, all)
	}
	err = vault.Remover{Store: w.schedule.Store, Allow: allow}.Remove(ctx, doomed, nil)
	if errors.Is(err, errStepOver) {
		return res, nil
	}
	if err != nil {
		return res, err
	}
	s.cfg.Logger.Info("backups of a deleted claim removed", "claim", req.Namespace+"/"+req.Claim, "uid", req.Owner)
	res.Done = true
	return res, nil
}

// mayForget refuses while anything may need the backups. all has the backups of the namespace.
func (w *world) mayForget(req volumebackup.ForgetRequest, all []volumebackup.Backup) error {
	if w.view.RestoreUnconfirmed() {
		return refusef("this cluster was restored, and its original may still need the backups: " +
			"if the original is gone, run `sheepctl cluster confirm-restore` first")
	}
	claims, err := w.claimsIn(req.Namespace)
	if err != nil {
		return err
	}
	isDoomed := func(b volumebackup.Backup) bool { return b.Owner() == req.Owner }
	for _, pvc := range claims {
		b, saved := volumebackup.NewestOf(all, pvc)
		switch {
		case !saved || !isDoomed(b):
		case len(volumebackup.OfClaim(all, pvc)) > 0:
			return refusef("these are the backups of claim %s/%s, which exists: "+
				"only those of a deleted claim can be removed", pvc.Namespace, pvc.Name)
		case !(&claim{PersistentVolumeClaim: pvc}).optedOut():
			return refusef("claim %s/%s was restored from these backups, and has none of its own yet: "+
				"run `sheepctl backup now` first", pvc.Namespace, pvc.Name)
		}
	}
	for _, t := range w.tasks {
		isRead := func(b volumebackup.Backup) bool { return isDoomed(b) && b.Repository == t.Backup.Repository }
		if t.Kind == volumebackup.KindFill && !t.Done && slices.ContainsFunc(all, isRead) {
			return refusef("the restore into claim %s reads these backups: wait for it, or cancel it with "+
				"`sheepctl delete pv %s`", t.Volumes[0].claimName(), t.Volumes[0].Name)
		}
	}
	return nil
}
