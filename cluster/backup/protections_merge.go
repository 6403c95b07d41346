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
	// isFork says that its cluster was restored from an older backup, so it has missed changes that this backup has.
	isFork bool
	// isComplete says that it has every committed change of its restore epoch.
	isComplete bool
}

// witnesses returns the states that belong to the backup's cluster, the newest first.
func (b *Backup) witnesses(states []LaterState) (all []*witness) {
	for _, s := range states {
		ca, err := pki.DecodeCA(s.CA)
		if err != nil || !ca.CanIssue() || !ca.DescendsFrom(b.CA) {
			continue
		}
		w := &witness{LaterState: s, ca: ca, objects: map[fsm.Key]*fsm.Object{}}
		w.isFork = s.Restore.Epoch > b.Header.Epoch && s.Restore.Saved.Before(b.Header.Created)
		w.isComplete = b.coversEpoch(states, s.Epoch)
		for i := range s.Objects {
			w.objects[s.Objects[i].Key] = &s.Objects[i]
		}
		all = append(all, w)
	}
	slices.SortStableFunc(all, func(a, b *witness) int { return b.compare(a.LaterState) })
	return all
}

// laterThanBackup keeps the newest readable witness of each restore epoch, unless the backup is newer.
func (b *Backup) laterThanBackup(all []*witness) []*witness {
	later := slices.DeleteFunc(slices.Clone(all), func(w *witness) bool {
		switch {
		case w.Problem != "":
			return true
		case w.Epoch == b.Header.Epoch:
			return w.Revision < b.Header.Revision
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
	case w.isFork: // unless it was written since the fork, it is older than the backup's
		return w.objects[fsm.LastRestoreKey] != nil && !w.hasInherited(saved.Key), nil
	}
	return true, nil
}

// hasInherited reports whether an object is as the witness's own restore has left it.
func (w *witness) hasInherited(key fsm.Key) bool {
	now, restore := w.objects[key], w.objects[fsm.LastRestoreKey]
	return now != nil && restore != nil && now.Modified <= restore.Modified
}

// lacks reports whether an object of the backup is gone from the witness, or is going.
func (w *witness) lacks(saved *fsm.Object) bool { return isGone(saved, w.objects[saved.Key]) }

func isGone(saved, now *fsm.Object) bool { return now == nil || now.UID != saved.UID || now.Deleting }

// laterView has the protecting objects as they were last seen.
type laterView struct {
	*fsm.View
	// deletedAlone has the objects that a witness has seen go while their namespace stayed.
	deletedAlone map[fsm.Key]bool
}

// merge lets the newest witness that has seen an object change decide it. A node's revoked keys come from all witnesses.
func (e *stateEdit) merge(later []*witness) (view laterView, err error) {
	view.deletedAlone = map[fsm.Key]bool{}
	merged := map[fsm.Key]*fsm.Object{}
	for _, w := range slices.Backward(later) {
		maps.Copy(merged, w.objects)
	}
	for _, saved := range protectingObjects(e.view) {
		merged[saved.Key] = &saved
		namespace := e.view.Get(fsm.Key{Resource: namespaces, Name: saved.Key.Namespace})
		// A restore gives new UIDs to accounts and token Secrets, and running pods depend on those.
		isRenewed := saved.Key.Resource == serviceAccounts || saved.Key.Resource == secrets
		isSettled := false // an earlier epoch's last word is known
		for _, w := range slices.Backward(later) {
			if isSettled && !isRenewed && w.hasInherited(saved.Key) { // that restore may have read only a stale server
				continue
			}
			changed, err := w.hasChanged(&saved, e.decoder)
			if err != nil {
				return view, err
			}
			if !changed {
				continue
			}
			merged[saved.Key] = w.objects[saved.Key]
			isSettled = w.isComplete
			if namespace != nil && w.lacks(&saved) && !w.lacks(namespace) {
				view.deletedAlone[saved.Key] = true
			}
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
