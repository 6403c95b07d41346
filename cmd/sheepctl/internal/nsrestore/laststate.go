package nsrestore

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/fsm"
)

// The servers keep the last state of each deleted namespace. It takes its place among the backups by its revision.

const roleBindings = "rolebindings.rbac.authorization.k8s.io"

// lastState is what a Saved has in addition if it is such a state.
type lastState struct {
	// incomplete says that it may lack objects that were deleted shortly before the namespace.
	incomplete bool
	// notes say why an object comes back that the namespace no longer had at its deletion.
	notes map[fsm.Key]string
	// withheld were deleted shortly before the namespace, probably on purpose. They are no part of the Saved.
	withheld []*object
	// earlier is the last backup of the namespace before the deletion, or nil. lacking are those of its objects that
	// the last state neither has nor gets. isFilled says that an incomplete state has got the others.
	earlier  *Saved
	lacking  []*object
	isFilled bool
}

// ReadDeleted returns nil if the state is that of another namespace.
func ReadDeleted(d *backup.DeletedNamespace, name, namespace string) (*Saved, error) {
	if d.Header.Namespace != namespace {
		return nil, nil
	}
	s := &Saved{Name: name, header: d.Header, last: &lastState{incomplete: d.Incomplete, notes: map[fsm.Key]string{}}}
	var stored []*fsm.Object
	for _, o := range d.Objects {
		if o.Withheld {
			decoded, err := decode(o.Object)
			if err != nil {
				return nil, fmt.Errorf("read %s in %s: %w", o.Key, name, err)
			}
			s.last.withheld = append(s.last.withheld, decoded)
		} else {
			stored = append(stored, o.Object)
		}
		if !o.Deleted.IsZero() {
			before := max(0, d.Header.Created.Sub(o.Deleted)).Round(time.Second)
			s.last.notes[o.Key] = fmt.Sprintf("it was deleted %v before the namespace", before)
		}
	}
	return s, s.read(namespace, slices.Values(stored))
}

// compareWithBackup finds the objects that the namespace had in its last backup, and not in its last state. If that
// state is incomplete and has no workload, it gets them. Beside a workload they could be its predecessors. entries have the newest first.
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
	s.last.isFilled = s.last.incomplete && !slices.ContainsFunc(s.objects, isWorkload)
	var returning []*object
	for _, o := range missing {
		hasOwners := len(o.GetOwnerReferences()) > 0
		isRevoked := o.resource == roleBindings && !hasOwners && !backup.IsDeployed(o)
		switch {
		case s.last.isFilled && !isRevoked:
			returning = append(returning, o)
			s.last.notes[o.key()] = "from the backup of " + stamp(earlier.header.Created) + ", because no server has seen when it was deleted"
		case !hasOwners && !earlier.isDerived(o) && !earlier.isTask(o):
			s.last.lacking = append(s.last.lacking, o)
		}
	}
	if !s.last.isFilled {
		return nil
	}
	volumes := maps.Clone(earlier.volumes)
	maps.Copy(volumes, s.volumes)
	s.volumes = volumes
	if err := s.add(returning); err != nil {
		return err
	}
	s.narrow(s.only)
	return nil
}

func (s *Saved) add(objects []*object) error {
	volumes := s.volumes
	err := s.index(s.namespace.GetName(), slices.Concat([]*object{s.namespace}, s.objects, s.outside, objects))
	s.volumes = volumes
	return err
}

// isWorkload leaves out what controllers and tasks leave behind.
func isWorkload(o *object) bool {
	isLeftOver := o.resource == "jobs.batch" || (o.resource == "pods" && len(o.GetOwnerReferences()) > 0)
	return stageOf(o) == stageWorkloads && !isLeftOver
}

// addWithheld adds the withheld objects that a selector names as KIND/NAME, with what they own and what their pods need.
func (s *Saved) addWithheld(only []string) error {
	if s.last == nil {
		return nil
	}
	var taken []*object
	isWanted := func(o *object) bool {
		isNamed := slices.ContainsFunc(only, func(selector string) bool { return strings.Contains(selector, "/") && o.matches(selector) })
		return isNamed || slices.ContainsFunc(taken, func(user *object) bool {
			isNeeded := isSetting(o) && refersTo(user.Object["spec"], o)
			return isNeeded || o.isOwnedBy(user) || (o.resource == claims && usesClaim(user, o.GetName()))
		})
	}
	for {
		i := slices.IndexFunc(s.last.withheld, isWanted)
		if i < 0 {
			break
		}
		taken = append(taken, s.last.withheld[i])
		s.last.withheld = slices.Delete(s.last.withheld, i, i+1)
	}
	if len(taken) == 0 {
		return nil
	}
	return s.add(taken)
}

// withheldWarning names the objects that stay deleted, or is "".
func (p *planner) withheldWarning() string {
	if p.saved.last == nil || len(p.saved.only) > 0 {
		return ""
	}
	var names []string
	for _, o := range p.saved.last.withheld {
		isMinor := len(o.GetOwnerReferences()) > 0 || helmReleaseOf(o) != "" || o.resource == "endpoints" || p.saved.isTask(o)
		if !isMinor && o.GetNamespace() != "" && p.now.objects[o.key()] == nil {
			names = append(names, o.String())
		}
	}
	if len(names) == 0 {
		return ""
	}
	return fmt.Sprintf("these were deleted or replaced shortly before the namespace, and stay deleted: %s. "+
		"To get one back, repeat the command with --only %s", strings.Join(names, ", "), names[0])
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
	for _, o := range s.last.withheld {
		has[o.key()] = true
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
	if !s.last.isFilled {
		return warning, false // earlierDeletions names them
	}
	return warning + ". They come back as they were at " + stamp(s.last.earlier.header.Created) + ", if they existed then", false
}

// earlierDeletions names the objects that only the backup before a last state has. wasEmptied says that they include
// all workloads, or one whose deletion no server has seen. The user may then want that backup.
func (p *planner) earlierDeletions() (warning string, wasEmptied bool) {
	if p.saved.last == nil || len(p.saved.only) > 0 {
		return "", false
	}
	var names []string
	for _, o := range p.saved.last.lacking {
		if p.now.objects[o.key()] == nil {
			names = append(names, o.String())
			wasEmptied = wasEmptied || isWorkload(o)
		}
	}
	if len(names) == 0 {
		return "", false
	}
	if p.saved.last.incomplete {
		const text = "%s had been deleted before the namespace, and will not come back. For that, name %s"
		return fmt.Sprintf(text, imported.Some(names), p.saved.last.earlier), wasEmptied
	}
	const text = "%s had been deleted over %.0f minutes before the namespace, and will not come back. For that, name %s"
	warning = fmt.Sprintf(text, imported.Some(names), backup.DeletionWindow.Minutes(), p.saved.last.earlier)
	return warning, wasEmptied && !slices.ContainsFunc(p.saved.objects, isWorkload)
}
