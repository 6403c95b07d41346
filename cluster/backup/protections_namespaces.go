package backup

import (
	"path/filepath"
	"slices"

	"github.com/shepherd-project/shepherd/cluster/backup/internal/deleted"
	"github.com/shepherd-project/shepherd/fsm"
)

// A state that lacks a namespace cannot tell whether a binding has gone with the namespace, or was revoked before.
// The namespace's last state can, for as long as a server keeps it.

// NamespaceEnd has the RoleBindings that a namespace had at its deletion.
type NamespaceEnd struct {
	Name     string       `json:"name"`
	UID      string       `json:"uid"`
	Bindings []fsm.Object `json:"bindings"`
}

// OldServersOn returns what must be read on a machine for a restore of the backup.
func (b *Backup) OldServersOn(dataDir string) OldServers {
	o := OldServers{ClusterID: b.Header.ClusterID, DataDir: dataDir, Revision: b.Header.Revision}
	for binding := range b.Store.View().List(roleBindings, "") {
		o.Namespaces = append(o.Namespaces, binding.Key.Namespace)
	}
	o.Namespaces = slices.Compact(o.Namespaces)
	return o
}

// readEnds takes an old server's state. It skips what it cannot read, because the plan then names the bindings that return.
func (o OldServers) readEnds(view *fsm.View) (ends []NamespaceEnd) {
	p, err := readPolicy(view)
	if err != nil {
		return nil
	}
	passphrase := ParsePassphrase(passphraseText(p.Passphrase, p.Earlier))
	d := &deletions{disk: &Disk{DataDir: o.DataDir}}
	files, _, _ := d.files()
	for _, f := range files {
		isLater := f.Cluster == o.ClusterID && f.Revision >= o.Revision && f.Revision>>fsm.EpochBits == view.Epoch()
		if !isLater || !slices.Contains(o.Namespaces, f.Namespace) {
			continue
		}
		if last, err := passphrase.OpenDeleted(filepath.Join(d.dir().Path, f.Name())); err == nil {
			ends = append(ends, endOf(f.Namespace, last.State))
		}
	}
	return ends
}

func endOf(name string, last *deleted.State) NamespaceEnd {
	end := NamespaceEnd{Name: name}
	for _, o := range last.Objects {
		switch {
		case o.Key == fsm.Key{Resource: namespaces, Name: name}:
			end.UID = o.UID
		case o.Key.Resource == roleBindings && !o.Withheld:
			end.Bindings = append(end.Bindings, *o.Object)
		}
	}
	return end
}

// addEnds adds to a view what the last states of the backup's namespaces show.
func (e *stateEdit) addEnds(view laterView, all []*witness) {
	for _, w := range all {
		for _, end := range w.Ends {
			namespace := e.view.Get(fsm.Key{Resource: namespaces, Name: end.Name})
			if w.isFork || namespace == nil || namespace.UID != end.UID {
				continue
			}
			view.hasEnd[end.Name] = true
			for saved := range e.view.List(roleBindings, end.Name) {
				if i := slices.IndexFunc(end.Bindings, func(o fsm.Object) bool { return o.Key == saved.Key }); i >= 0 {
					view.edits[saved.Key] = append(view.edits[saved.Key], &end.Bindings[i])
				} else {
					view.deletedAlone[saved.Key] = true
				}
			}
		}
	}
}
