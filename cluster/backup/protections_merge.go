package backup

import (
	"bytes"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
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
	isSame := now != nil && now.UID == saved.UID && now.Deleting == saved.Deleting && bytes.Equal(now.Data, saved.Data)
	if isSame || !w.isFork || saved.Key.Internal() {
		return !isSame, nil
	}
	if now != nil { // unless it was written since the fork, it is older than the backup's
		restore := w.objects[fsm.LastRestoreKey]
		return restore != nil && now.Modified > restore.Modified, nil
	}
	decoded, err := decoder.Decode(saved)
	if err != nil {
		return false, err
	}
	created := decoded.(metav1.Object).GetCreationTimestamp()
	return created.Time.Before(w.Restore.Saved.Truncate(time.Second)), nil
}

// merge returns the protecting objects as they were last seen. For each, the newest witness that has seen a change decides.
func (e *stateEdit) merge(later []*witness) (*fsm.View, error) {
	merged := map[fsm.Key]*fsm.Object{}
	for _, w := range slices.Backward(later) {
		for key, o := range w.objects {
			merged[key] = o
		}
	}
	for _, saved := range protectingObjects(e.view) {
		merged[saved.Key] = &saved
		for _, w := range later {
			changed, err := w.hasChanged(&saved, e.decoder)
			if err != nil {
				return nil, err
			}
			if changed {
				merged[saved.Key] = w.objects[saved.Key]
				break
			}
		}
	}
	store := fsm.New(fsm.DefaultConfig())
	for _, o := range merged {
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
