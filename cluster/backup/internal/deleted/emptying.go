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
	lastHelmWrite   map[string]uint64 // the revision at which each release's Secrets were last written, before any uninstall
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
	e.lastHelmWrite = map[string]uint64{}
	all := slices.Clone(e.survivors)
	for _, d := range e.departures {
		all = append(all, d.item)
	}
	for _, i := range all {
		if release := helmRelease(i.Key); release != "" {
			e.lastHelmWrite[release] = max(e.lastHelmWrite[release], i.Modified)
		}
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
	stillUsing := map[string][]item{} // by claim
	for _, i := range e.survivors {
		owner := metav1.GetControllerOfNoCopy(i.meta)
		isOfSet := owner != nil && owner.Kind == "StatefulSet" // only its pods name its claims
		isVisitor := i.Key.Resource == "cronjobs.batch" || (i.Key.Resource == "pods" && !i.hasOwners())
		if isOfSet || (i.isWorkload() && !isVisitor) {
			for _, claim := range i.claims() {
				stillUsing[claim] = append(stillUsing[claim], i)
			}
		}
	}
	lastUser := map[string]*departed{}
	for _, d := range slices.Backward(e.departures) {
		if d.root.Key.Resource == "jobs.batch" || d.root.Key.Resource == "cronjobs.batch" {
			continue // it works beside a claim's application
		}
		// A workload that has long run beside this one is no successor.
		isRecent := func(i item) bool { return d.root.Deleted.Sub(i.meta.GetCreationTimestamp().Time) <= Window }
		for _, claim := range d.item.claims() {
			last := lastUser[claim]
			if last == nil && d.root.Key.Resource != "pods" {
				lastUser[claim] = d.root
			}
			hasSuccessor := last != nil && isRecent(last.item) && e.follows(last, d.root)
			if hasSuccessor || slices.ContainsFunc(stillUsing[claim], isRecent) {
				e.superseded[d.root] = true
			}
		}
	}
}

// follows reports whether a workload has come or gone well after another one, and not in one uninstall with it.
func (e *emptying) follows(next, d *departed) bool {
	if release := d.item.release(); release != "" && release == next.item.release() && !e.hadLeftRelease(d) {
		return false
	}
	cameLater := next.item.meta.GetCreationTimestamp().Sub(d.item.meta.GetCreationTimestamp().Time) > together
	return cameLater || next.Deleted.Sub(d.Deleted) > together
}

// hadLeftRelease reports whether Helm has gone on with a release after one of its objects was deleted, as in an upgrade.
func (e *emptying) hadLeftRelease(d *departed) bool {
	began, isUninstalled := e.uninstalls[d.item.release()]
	isBeforeUninstall := isUninstalled && d.revision < began
	return isBeforeUninstall || d.revision < e.lastHelmWrite[d.item.release()]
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
	return !isReplaced && !isRevoked && !isSuperseded && !e.hadLeftRelease(d) && !d.item.isDeleteHook()
}

// emptiedSince returns when the namespace began to lose its last workloads, without a pause.
// One that had none must have lost everything.
func (e *emptying) emptiedSince() (since time.Time, isEmptied bool) {
	if slices.ContainsFunc(e.survivors, item.isWorkload) {
		return time.Time{}, false
	}
	for _, d := range slices.Backward(e.departures) {
		wentWithLater := !isEmptied || !d.root.Deleted.Before(since)
		if d.item.isWorkload() && wentWithLater && (e.mayHaveGoneWithAll(d.root) || e.wasUninstalled(d.root)) {
			since, isEmptied = d.root.Deleted.Add(-together), true
		}
	}
	if isEmptied {
		return since, true
	}
	return time.Time{}, !slices.ContainsFunc(e.survivors, func(i item) bool { return !i.isAutomatic() })
}
