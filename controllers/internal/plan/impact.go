package plan

import (
	"iter"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/fsm"
)

// Impact is one change of one object. A controller's Affects function reads it, and adds the keys
// whose plans may differ because of it. The world is the newest one, not that of the change: each
// later change has an Impact of its own.
type Impact struct {
	*World
	fsm.Event
	Key fsm.Key
	Add func(fsm.Key)

	// exists caches the results of Any. The changes of a batch share one Impact and one world.
	exists map[string]bool
}

// Any reports whether the world has an object of a resource, in any namespace. A controller without
// objects need not read the pods that change.
func (i *Impact) Any(groupResource string) bool {
	found, known := i.exists[groupResource]
	if known {
		return found
	}
	if i.exists == nil {
		i.exists = map[string]bool{}
	}
	i.exists[groupResource] = false
	for range i.View.List(groupResource, "") {
		i.exists[groupResource] = true
		break
	}
	return i.exists[groupResource]
}

// Versions returns the object before and after the change: one version if it was created or
// removed.
func Versions[T Object](i *Impact) []T {
	stored := []*fsm.Object{i.Prev, i.Object}
	if i.Deleted {
		stored = stored[:1]
	}
	return DecodeAll[T](i.World, slices.Values(stored))
}

// AffectsItself is for controllers that plan each object from that object alone.
func AffectsItself(i *Impact) { i.Add(i.Key) }

// AddAll adds the keys of the objects.
func (i *Impact) AddAll(objects iter.Seq[*fsm.Object]) {
	for o := range objects {
		i.Add(o.Key)
	}
}

// AddSelecting adds the objects of a resource whose selectors may match obj.
func (i *Impact) AddSelecting(groupResource string, obj metav1.Object) {
	i.AddAll(slices.Values(i.Index().Selecting(groupResource, obj.GetNamespace(), obj.GetLabels())))
}

// Owners returns the objects of a resource that control the changed object, did so before, or
// may adopt it.
func (i *Impact) Owners(groupResource string) iter.Seq[*fsm.Object] {
	var all []*fsm.Object
	if !i.Any(groupResource) {
		return slices.Values(all)
	}
	for _, obj := range Versions[Object](i) {
		if ControllerOf(obj) == nil {
			all = append(all, i.Index().Selecting(groupResource, obj.GetNamespace(), obj.GetLabels())...)
		} else if owner := i.ControllerIn(groupResource, obj); owner != nil {
			all = append(all, owner)
		}
	}
	return slices.Values(slices.Compact(all))
}

// AddDependents adds the objects that name the changed one as an owner.
func (i *Impact) AddDependents() { i.AddAll(i.Index().Find(index.OwnedBy(i.Object.UID))) }
