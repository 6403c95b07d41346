package nsrestore

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/fsm"
)

// The servers keep the last state of each deleted namespace. It takes its place among the backups by its revision.

// lastState is what a Saved has in addition if it is such a state.
type lastState struct {
	// incomplete says that it may lack objects that were deleted shortly before the namespace.
	incomplete bool
	// notes say why an object comes back that the namespace no longer had at its deletion.
	notes map[fsm.Key]string
	// earlier is the last backup of the namespace before the deletion, or nil. lacking are those of its objects that
	// were deleted too early to be in the last state.
	earlier *Saved
	lacking []*object
}

// ReadDeleted returns nil if the state is that of another namespace.
func ReadDeleted(d *backup.DeletedNamespace, name, namespace string) (*Saved, error) {
	if d.Header.Namespace != namespace {
		return nil, nil
	}
	s := &Saved{Name: name, header: d.Header, last: &lastState{incomplete: d.Incomplete, notes: map[fsm.Key]string{}}}
	var stored []*fsm.Object
	for _, o := range d.Objects {
		stored = append(stored, o.Object)
		if !o.Deleted.IsZero() {
			before := max(0, d.Header.Created.Sub(o.Deleted)).Round(time.Second)
			s.last.notes[o.Key] = fmt.Sprintf("it was deleted %v before the namespace", before)
		}
	}
	return s, s.read(namespace, slices.Values(stored))
}

// compareWithBackup finds the objects that the namespace had in its last backup, and not in its last state. If that
// state is incomplete, it gets them. entries have the newest first.
func (s *Saved) compareWithBackup(ctx context.Context, backups Backups, entries []backup.Entry) error {
	if s.last == nil {
		return nil
	}
	i := slices.IndexFunc(entries, func(e backup.Entry) bool {
		return e.Kind != backup.KindDeleted && e.Revision <= s.header.Revision
	})
	if i < 0 || entries[i].Created.Before(s.namespace.GetCreationTimestamp().Time) {
		return nil
	}
	earlier, err := backups.Read(ctx, entries[i].Name, s.namespace.GetName())
	if err != nil && s.last.incomplete {
		return fmt.Errorf("look for the objects that were deleted shortly before the namespace: %w", err)
	}
	if err != nil || earlier == nil || earlier.namespace.GetUID() != s.namespace.GetUID() {
		return nil // a complete state needs no backup
	}
	missing := s.missingFrom(earlier)
	s.last.earlier = earlier
	if !s.last.incomplete {
		s.last.lacking = slices.DeleteFunc(missing, func(o *object) bool {
			return len(o.GetOwnerReferences()) > 0 || earlier.isDerived(o) || earlier.isTask(o)
		})
		return nil
	}
	for _, o := range missing {
		s.last.notes[o.key()] = "from the backup of " + stamp(earlier.header.Created) + ", because no server has seen when it was deleted"
	}
	all := slices.Concat([]*object{s.namespace}, s.objects, s.outside, missing)
	volumes := maps.Clone(earlier.volumes)
	maps.Copy(volumes, s.volumes)
	if err := s.index(s.namespace.GetName(), all); err != nil {
		return err
	}
	s.volumes = volumes
	s.narrow(s.only)
	return nil
}

// missingFrom returns the objects of an earlier backup that s lacks. It leaves out those whose owner has stayed,
// because that owner has replaced them, and the revisions that Helm has pruned.
func (s *Saved) missingFrom(earlier *Saved) (missing []*object) {
	has := map[fsm.Key]bool{}
	releases := map[string]bool{}
	for _, o := range s.objects {
		has[o.key()] = true
		releases[helmReleaseOf(o)] = true
	}
	var isMissing func(o *object, visited map[types.UID]bool) bool
	isMissing = func(o *object, visited map[types.UID]bool) bool {
		if o == nil || o.GetNamespace() == "" || has[o.key()] || o.GetDeletionTimestamp() != nil || visited[o.GetUID()] {
			return false
		}
		visited[o.GetUID()] = true
		for _, ref := range o.GetOwnerReferences() {
			if isMissing(earlier.byUID[ref.UID], visited) {
				return true
			}
		}
		return len(o.GetOwnerReferences()) == 0
	}
	for _, o := range earlier.objects {
		isPruned := helmReleaseOf(o) != "" && releases[helmReleaseOf(o)]
		if !isPruned && isMissing(o, map[types.UID]bool{}) {
			missing = append(missing, o)
		}
	}
	return missing
}

// helmReleaseOf returns the name of the release of which an object is a revision, or "".
func helmReleaseOf(o *object) string {
	if o.resource != "secrets" || text(o.Unstructured, "type") != "helm.sh/release.v1" {
		return ""
	}
	return o.GetLabels()["name"]
}

// noteOn says why an object comes back although the namespace no longer had it, or is "".
func (s *Saved) noteOn(o *object) string {
	if s.last == nil {
		return ""
	}
	return s.last.notes[o.key()]
}

// gap is "" unless a last state is incomplete. isUnfilled says that no backup has added what it lacks.
func (s *Saved) gap() (warning string, isUnfilled bool) {
	if s.last == nil || !s.last.incomplete {
		return "", false
	}
	warning = fmt.Sprintf("the last state may lack objects that were deleted in the %.0f minutes before the namespace, "+
		"such as the Secrets of an uninstalled release", backup.DeletionWindow.Minutes())
	if s.last.earlier == nil {
		return warning + ", and no backup has the namespace", true
	}
	return warning + ". They come back as they were at " + stamp(s.last.earlier.header.Created) + ", if they existed then", false
}

// earlierDeletions names the objects that only the backup before a last state has. wasEmptied says that they include
// all workloads, so the user probably wants that backup.
func (p *planner) earlierDeletions() (warning string, wasEmptied bool) {
	if p.saved.last == nil || len(p.saved.only) > 0 {
		return "", false
	}
	var names []string
	isWorkload := func(o *object) bool { return stageOf(o) == stageWorkloads }
	for _, o := range p.saved.last.lacking {
		if p.now.objects[o.key()] == nil {
			names = append(names, o.String())
			wasEmptied = wasEmptied || isWorkload(o)
		}
	}
	if len(names) == 0 {
		return "", false
	}
	const text = "%s had been deleted over %.0f minutes before the namespace, and will not come back. For that, name %s"
	warning = fmt.Sprintf(text, imported.Some(names), backup.DeletionWindow.Minutes(), p.saved.last.earlier)
	return warning, wasEmptied && !slices.ContainsFunc(p.saved.objects, isWorkload)
}
