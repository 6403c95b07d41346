package volumes

import (
	"context"
	"net/http"

	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/fsm"
)

func (s *Service) serveNow(r *http.Request, req volumebackup.NowRequest) (requested volumebackup.Requested, err error) {
	err = s.forward(r.Context(), volumebackup.PathNow, "", req, &requested)
	return requested, err
}

// request is the leader's half of serveNow. A backup that has begun before does not count, because it may lack the
// writes that the caller wants to keep.
func (s *Service) request(ctx context.Context, term uint64, req volumebackup.NowRequest) (volumebackup.Requested, error) {
	w, err := s.currentWorld(ctx)
	if err != nil {
		return volumebackup.Requested{}, err
	}
	c, err := w.claimToSave(req.Namespace, req.Claim)
	if err != nil {
		return volumebackup.Requested{}, err
	}
	c.record.Requested = w.view.Revision() + 1
	change := new(change)
	change.save(c.record)
	return volumebackup.Requested{UID: c.UID, Time: w.now.UTC()}, s.commit(ctx, term, change)
}

// claimToSave refuses a claim whose backup would not begin.
func (w *world) claimToSave(namespace, name string) (*claim, error) {
	c, err := w.claim(namespace, name)
	switch {
	case err != nil:
		return nil, err
	case w.view.Get(fsm.Key{Resource: claimResource, Namespace: namespace, Name: name}) == nil:
		return nil, refusef("claim %s/%s does not exist: see `sheepctl volume list`", namespace, name)
	case c == nil:
		return nil, refusef("claim %s/%s has no volume yet, and so no data", namespace, name)
	case !w.schedule.Enabled:
		return nil, refusef("volume backups are off: `sheepctl backup schedule` shows what they lack, and --to with --volumes turns them on")
	case !w.writable():
		return nil, refusef("backups are paused, because this cluster was restored: if it is no test, run `sheepctl cluster confirm-restore`")
	case !c.supported():
		return nil, refusef("claim %s is neither local nor replicated: back it up with the tools of its storage", c.name())
	case c.optedOut() && c.holdsTarget:
		return nil, refusef("claim %s is left out of backups, because it holds their target: choose a target outside the cluster", c.name())
	case c.optedOut():
		return nil, refusef("claim %s is left out of backups: to include it, run `sheepctl annotate pvc -n %s %s --overwrite %s=true`",
			c.name(), namespace, name, volumebackup.AnnotationBackup)
	case w.filling(c), c.isUncompared():
		return nil, refusef("claim %s is being restored: repeat this when that has ended", c.name())
	case w.nodeProblem(c.node) != "":
		return nil, refusef("claim %s cannot be saved, because %s: see `sheepctl doctor`", c.name(), w.nodeProblem(c.node))
	}
	return c, nil
}
