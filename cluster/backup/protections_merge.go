package backup

import (
	"bytes"
	"iter"
	"maps"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/cluster/join"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/fsm"
)

// witness is a LaterState whose CA is the backup's, or has replaced that.
type witness struct {
	LaterState
	ca      *pki.CA
	objects map[fsm.Key]*fsm.Object
	// past is its own lineage, and backup is that of the backup.
	past, backup lineage
	// isFork says that a restore has parted it from the backup, so it has missed changes that the backup has.
	isFork bool
	// lacksLineage says that v0.11.0 has restored it after the backup. Only the time of that restore's backup is known.
	lacksLineage bool
	// isComplete says that it has every committed change of its restore epoch.
	isComplete bool
}

// witnesses returns the states that belong to the backup's cluster, the newest first.
func (b *Backup) witnesses(states []LaterState) (all []*witness, _ error) {
	backup, err := readLineage(b.Store.View().Get(fsm.LastRestoreKey), b.Header.Revision)
	if err != nil {
		return nil, err
	}
	for _, s := range states {
		ca, err := pki.DecodeCA(s.CA)
		if err != nil || !ca.CanIssue() || !ca.DescendsFrom(b.CA) {
			continue
		}
		w := &witness{LaterState: s, ca: ca, objects: map[fsm.Key]*fsm.Object{}, backup: backup}
		w.isComplete = b.coversEpoch(states, s.Epoch)
		for i := range s.Objects {
			w.objects[s.Objects[i].Key] = &s.Objects[i]
		}
		if w.past, err = readLineage(w.objects[fsm.LastRestoreKey], s.Revision); err != nil {
			w.Problem = err.Error()
		}
		switch {
		case w.past.branchesAfter(b.Header.Epoch) || backup.branchesAfter(s.Epoch):
			w.isFork = w.shared() < backup.end
		case s.Restore.Epoch > b.Header.Epoch:
			w.isFork = s.Restore.Saved.Before(b.Header.Created)
			w.lacksLineage = true
		}
		all = append(all, w)
	}
	slices.SortStableFunc(all, func(a, b *witness) int { return b.compare(a.LaterState) })
	return all, nil
}

// shared returns the last position that the witness has in common with the backup.
func (w *witness) shared() position { return w.past.shared(w.backup) }

// laterThanBackup keeps the newest readable witness of each restore epoch, unless the backup has all that it knows.
func (b *Backup) laterThanBackup(all []*witness) []*witness {
	later := slices.DeleteFunc(slices.Clone(all), func(w *witness) bool {
		switch {
		case w.Problem != "":
			return true
		case w.Epoch == b.Header.Epoch:
			return w.Revision < b.Header.Revision
		case w.backup.branchesAfter(w.Epoch):
			return w.past.end <= w.shared() || w.backup.hasRead(w.LaterState)
		}
		return w.Epoch < b.Header.Epoch && w.Time.Before(b.Header.Created)
	})
	return slices.CompactFunc(later, func(a, b *witness) bool { return a.Epoch == b.Epoch })
}

// hasChanged reports whether the witness has seen an object of the backup change or go.
func (w *witness) hasChanged(saved *fsm.Object, decoder *resource.Decoder) (bool, error) {
	now := w.objects[saved.Key]
	switch {
	case now == nil && saved.Key.Internal():
		// Only a join token is revoked by its deletion. A fork may never have had the token, but it is safer to end it.
		return saved.Key.Resource == pki.TokenResource, nil
	case now == nil && w.isFork && !w.lacksLineage:
		return positionOf(saved.Created) <= w.shared(), nil
	case now == nil && w.isFork:
		decoded, err := decoder.Decode(saved)
		if err != nil {
			return false, err
		}
		created := decoded.(metav1.Object).GetCreationTimestamp()
		return created.Time.Before(w.Restore.Saved.Truncate(time.Second)), nil
	case now == nil:
		return true, nil
	case now.UID == saved.UID && now.Deleting == saved.Deleting && bytes.Equal(now.Data, saved.Data):
		return false, nil
	case w.isFork && w.lacksLineage: // unless it was written since the fork, it is older than the backup's
		return w.objects[fsm.LastRestoreKey] != nil && !w.hasInherited(now), nil
	case w.isFork:
		return w.isNewerInFork(now, saved), nil
	}
	return true, nil
}

// isNewerInFork orders two versions of an object. If both sides have written it, a user's version wins over a restore's,
// and then the later epoch wins.
func (w *witness) isNewerInFork(now, saved *fsm.Object) bool {
	switch {
	case positionOf(saved.Modified) <= w.shared():
		return true
	case positionOf(now.Modified) <= w.shared() || w.past.wasCarried(now):
		return false
	}
	return w.backup.wasCarried(saved) || !w.backup.branchesAfter(w.Epoch)
}

// hasInherited reports whether an object is as the witness's last restore has left it.
func (w *witness) hasInherited(now *fsm.Object) bool {
	restore := w.objects[fsm.LastRestoreKey]
	return restore != nil && now.Modified <= restore.Modified
}

// addsNothingTo reports whether the witness's version of an object is no newer than that of an earlier epoch's witness.
func (w *witness) addsNothingTo(earlier *witness, now *fsm.Object) bool {
	if !w.past.branchesAfter(earlier.Epoch) {
		return earlier.isComplete && w.hasInherited(now)
	}
	if positionOf(now.Modified) <= w.past.shared(earlier.past) {
		return true
	}
	return earlier.isComplete && w.past.wasCarried(now) // that restore may have read only a stale server
}

// lacks reports whether an object of the backup is gone from the witness, or is going.
func (w *witness) lacks(saved *fsm.Object) bool { return isGone(saved, w.objects[saved.Key]) }

func isGone(saved, now *fsm.Object) bool { return now == nil || now.UID != saved.UID || now.Deleting }

// laterView has the protecting objects as they were last seen.
type laterView struct {
	*fsm.View
	// deletedAlone has the objects that a witness has seen go while their namespace stayed.
	deletedAlone map[fsm.Key]bool
	// edits has each changed version of an object that a witness has.
	edits map[fsm.Key][]*fsm.Object
	// hasEnd has the namespaces whose last state is known.
	hasEnd map[string]bool
}

// merge lets the newest witness that has seen an object change decide it. A node's revoked keys come from all witnesses.
func (e *stateEdit) merge(later []*witness) (view laterView, err error) {
	view.deletedAlone = map[fsm.Key]bool{}
	view.edits = map[fsm.Key][]*fsm.Object{}
	view.hasEnd = map[string]bool{}
	merged := map[fsm.Key]*fsm.Object{}
	for _, w := range slices.Backward(later) {
		for key, now := range w.objects {
			if earlier := holderOf(merged[key], later); earlier == nil || !w.addsNothingTo(earlier, now) {
				merged[key] = now
			}
		}
	}
	for _, saved := range protectingObjects(e.view) {
		if merged[saved.Key], err = e.lastVersion(&saved, later, view); err != nil {
			return view, err
		}
		if _, isNodeName := join.ReservedNode(saved.Key); isNodeName {
			if merged[saved.Key], err = withAllRevokedKeys(*merged[saved.Key], &saved, later); err != nil {
				return view, err
			}
		}
	}
	view.View, err = viewOf(maps.Values(merged))
	return view, err
}

// holderOf returns the witness from which a version of an object is, or nil.
func holderOf(o *fsm.Object, later []*witness) *witness {
	for _, w := range later {
		if o != nil && w.objects[o.Key] == o {
			return w
		}
	}
	return nil
}

// lastVersion returns nil for a deleted object. It adds to the maps of the view.
func (e *stateEdit) lastVersion(saved *fsm.Object, later []*witness, view laterView) (*fsm.Object, error) {
	namespace := e.view.Get(fsm.Key{Resource: namespaces, Name: saved.Key.Namespace})
	// A restore gives new UIDs to accounts and token Secrets, and running pods depend on those.
	isRenewed := saved.Key.Resource == serviceAccounts || saved.Key.Resource == secrets
	last := saved
	var decider *witness
	for _, w := range slices.Backward(later) {
		now := w.objects[saved.Key]
		if decider != nil && now != nil && !isRenewed && w.addsNothingTo(decider, now) {
			continue
		}
		changed, err := w.hasChanged(saved, e.decoder)
		if err != nil {
			return nil, err
		}
		if !changed {
			continue
		}
		if now != nil && !now.Deleting {
			view.edits[saved.Key] = append(view.edits[saved.Key], now)
		}
		if namespace != nil && w.lacks(saved) && !w.lacks(namespace) {
			view.deletedAlone[saved.Key] = true
		}
		// A restore that did not know of a deletion has revived the object. An edit there does not take the deletion back.
		if isRevived := isGone(saved, last) && !w.lacks(saved); isRevived && !saved.Key.Internal() {
			continue
		}
		last, decider = now, w
	}
	return last, nil
}

func withAllRevokedKeys(newest fsm.Object, saved *fsm.Object, later []*witness) (_ *fsm.Object, err error) {
	versions := []*fsm.Object{saved}
	for _, w := range later {
		if o := w.objects[saved.Key]; o != nil {
			versions = append(versions, o)
		}
	}
	for _, o := range versions {
		if newest.Data, err = join.WithRevokedKeys(newest.Data, o.Data); err != nil {
			return nil, err
		}
	}
	return &newest, nil
}

// viewOf skips nil.
func viewOf(objects iter.Seq[*fsm.Object]) (*fsm.View, error) {
	store := fsm.New(fsm.DefaultConfig())
	for o := range objects {
		if o == nil {
			continue
		}
		op := fsm.Op{Verb: fsm.Create, Key: o.Key, UID: o.UID, Deleting: o.Deleting, Data: o.Data}
		if err := applyOps(store, store.View().Index()+1, 1, op); err != nil {
			return nil, err
		}
	}
	return store.View(), nil
}
