package deleted

import (
	"errors"
	"slices"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/fsm"
)

// Users often empty a namespace before they delete it, and those objects must come back with it. But users also delete
// objects on purpose. A revived workload could then write to the volume of its successor, and a revived binding gives
// access back. So an earlier deletion is undone only in these cases:
//
//   - `helm uninstall` has made it. Claims that were deleted after that count too.
//   - No workload was left at the end, and the object went with the workloads or after them.
//   - It is that of a claim which pods still held.
//
// It is never undone if the object was replaced: another workload has gone on with its claim, or an application or an
// object of its kind was created afterwards. A binding also needs an owner, or a tool that has deployed it.

// together is how far apart two deletions may be, and still count as one command.
const together = time.Minute

// departed is a departure with its decoded form.
type departed struct {
	departure
	item item
	// root is the departure of its topmost owner, or itself.
	root *departed
}

// emptying judges the earlier deletions of one namespace.
type emptying struct {
	departures []*departed // in their order
	survivors  []item      // without those that are being deleted, or follow a deleted owner

	lastApplication uint64            // the revision at which one was last created
	lastOfKind      map[string]uint64 // the same, for each resource
	// uninstalls has the revision at which each Helm release began to go.
	uninstalls map[string]uint64
	// superseded has the roots whose claim another workload has gone on with, and their releases.
	superseded         map[*departed]bool
	supersededReleases map[string]bool
}

// withhold marks the departures that a restore does not undo unasked. It goes on after an object that it cannot decode.
func withhold(view *fsm.View, namespace string, departures []departure) (objects []Object, _ error) {
	if len(departures) == 0 {
		return nil, nil
	}
	e := &emptying{}
	err := e.read(view, namespace, departures)
	e.findCreations()
	e.findSuperseded()
	e.findUninstalls()
	since, isEmptied := e.emptiedSince()
	for _, d := range e.departures {
		present := view.Get(d.Key)
		wentWithAll := isEmptied && !d.root.Deleted.Before(since) && e.mayHaveGoneWithAll(d.root)
		isHeld := d.Key.Resource == claims && present != nil
		isVolume := d.Key.Resource == "persistentvolumes" // it only tells where a claim's data is
		o := d.Object
		o.Withheld = !e.wasUninstalled(d.root) && !wentWithAll && !isHeld && !isVolume
		if isKeptHistory := present != nil && !present.Deleting; !o.Withheld || !isKeptHistory {
			objects = append(objects, o)
		}
	}
	return objects, err
}

func (e *emptying) read(view *fsm.View, namespace string, departures []departure) (errs error) {
	byUID := map[string]*departed{}
	for _, d := range departures {
		meta, err := metaOf(d.Object.Object)
		if errs = errors.Join(errs, err); err != nil {
			continue
		}
		own := &departed{departure: d, item: item{d.Object.Object, meta}}
		own.root = own
		for _, uid := range d.owners {
			if owner := byUID[uid]; owner != nil {
				own.root = owner.root
			}
		}
		byUID[d.UID] = own
		e.departures = append(e.departures, own)
	}
	hasDeparted := func(owner metav1.OwnerReference) bool { return byUID[string(owner.UID)] != nil }
	for _, name := range view.Resources() {
		if !isRestorable(fsm.Key{Resource: name}) {
			continue
		}
		for o := range view.List(name, namespace) {
			if o.Deleting || byUID[o.UID] != nil {
				continue
			}
			meta, err := metaOf(o)
			if errs = errors.Join(errs, err); err == nil && !slices.ContainsFunc(meta.GetOwnerReferences(), hasDeparted) {
				e.survivors = append(e.survivors, item{o, meta})
			}
		}
	}
	return errs
}

func (e *emptying) findCreations() {
	e.lastOfKind = map[string]uint64{}
	all := slices.Clone(e.survivors)
	for _, d := range e.departures {
		all = append(all, d.item)
	}
	for _, i := range all {
		if i.isAutomatic() || i.Key.Namespace == "" {
			continue
		}
		e.lastOfKind[i.Key.Resource] = max(e.lastOfKind[i.Key.Resource], i.Created)
		if i.beginsApplication() {
			e.lastApplication = max(e.lastApplication, i.Created)
		}
	}
}

func (e *emptying) findSuperseded() {
	e.superseded, e.supersededReleases = map[*departed]bool{}, map[string]bool{}
	isInUse := map[string]bool{}
	for _, i := range e.survivors {
		owner := metav1.GetControllerOfNoCopy(i.meta)
		isOfSet := owner != nil && owner.Kind == "StatefulSet" // only its pods name its claims
		runsAlways := i.isWorkload() && i.Key.Resource != "cronjobs.batch"
		for _, claim := range i.claims() {
			isInUse[claim] = isInUse[claim] || runsAlways || isOfSet
		}
	}
	lastUser := map[string]*departed{}
	for _, d := range slices.Backward(e.departures) {
		if d.root.Key.Resource == "jobs.batch" || d.root.Key.Resource == "cronjobs.batch" {
			continue // it works beside a claim's application
		}
		for _, claim := range d.item.claims() {
			last := lastUser[claim]
			if last == nil {
				lastUser[claim], last = d.root, d.root
			}
			isOfSameRelease := d.root.item.release() != "" && d.root.item.release() == last.item.release()
			wasOutlived := last.Deleted.Sub(d.root.Deleted) > together && !isOfSameRelease
			if isInUse[claim] || wasOutlived {
				e.superseded[d.root] = true
			}
		}
	}
}

// findUninstalls leaves out the releases that were replaced.
func (e *emptying) findUninstalls() {
	e.uninstalls = map[string]uint64{}
	for _, d := range e.departures {
		if d.beginsUninstall && d.revision > e.lastApplication {
			e.uninstalls[d.item.release()] = d.revision
		}
	}
	for _, d := range e.departures {
		if e.superseded[d] && e.wasUninstalled(d) {
			e.supersededReleases[d.item.release()] = true
		}
	}
	for release := range e.supersededReleases {
		delete(e.uninstalls, release)
	}
}

// wasUninstalled takes a root.
func (e *emptying) wasUninstalled(d *departed) bool {
	for release, began := range e.uninstalls {
		isPart := d.item.release() == release || d.Key.Resource == claims
		if isPart && d.revision >= began && !d.item.isDeleteHook() {
			return true
		}
	}
	return false
}

// mayHaveGoneWithAll takes a root.
func (e *emptying) mayHaveGoneWithAll(d *departed) bool {
	isReplaced := d.revision < max(e.lastApplication, e.lastOfKind[d.Key.Resource])
	isRevoked := d.Key.Resource == roleBindings && !IsDeployed(d.item.meta)
	isSuperseded := e.superseded[d] || e.supersededReleases[d.item.release()]
	began, isUninstalled := e.uninstalls[d.item.release()]
	hadLeftRelease := isUninstalled && d.revision < began // as in an upgrade
	return !isReplaced && !isRevoked && !isSuperseded && !hadLeftRelease && !d.item.isDeleteHook()
}

// emptiedSince returns when the namespace began to lose all its workloads. One that had none must have lost everything.
func (e *emptying) emptiedSince() (_ time.Time, isEmptied bool) {
	if slices.ContainsFunc(e.survivors, item.isWorkload) {
		return time.Time{}, false
	}
	for _, d := range e.departures {
		if d.item.isWorkload() && (e.mayHaveGoneWithAll(d.root) || e.wasUninstalled(d.root)) {
			return d.root.Deleted.Add(-together), true
		}
	}
	return time.Time{}, !slices.ContainsFunc(e.survivors, func(i item) bool { return !i.isAutomatic() })
}
