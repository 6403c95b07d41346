package controllers

import (
	"iter"
	"slices"
	"strings"
	"sync"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"
	apiregistrationv1 "k8s.io/kube-aggregator/pkg/apis/apiregistration/v1"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// garbageBatch is how many objects one command removes or releases.
const garbageBatch = 50

// garbage is one pass of the garbage collector. If an owner's UID is not in the view, the owner
// is gone for good, because UIDs are never used again. So its dependents can be deleted
// without a precondition on the owner. Most objects neither have an owner nor need any
// other work here, and are not decoded.
type garbage struct {
	*world
	plan *plan
}

// collected lists the resources that the garbage collector looks at.
var collected = sync.OnceValue(func() []string {
	all := []string{fsm.ReservationResource}
	for _, kind := range resource.All() {
		if name := kind.GroupResource(); name != resEvents && !slices.Contains(all, name) {
			all = append(all, name)
		}
	}
	return append(all, resEvents) // they are the most, and the least urgent
})

// garbageController returns the garbage collector.
func garbageController(c *Config) controller {
	return controller{
		name:       "garbage",
		period:     c.GCPeriod,
		kicks:      kicksGarbage,
		affects:    affectsGarbage,
		sweeps:     collected(),
		sweepsMore: customResources,
		plan:       planGarbage,
	}
}

// planGarbage deletes objects whose owners are gone, carries out deletions in the
// foreground and with orphaning, deletes reservations that no object holds, and deletes
// old events and finished pods.
func planGarbage(w *world) (*plan, error) {
	g := &garbage{world: w, plan: &plan{}}
	for _, name := range append(customResources(w.view), collected()...) {
		if name == resEvents {
			continue // events own nothing, and nothing owns them
		}
		for key := range w.keys(g.plan, name) {
			if name == fsm.ReservationResource {
				g.releaseReservation(w.view.Get(key))
			} else if obj, ok := w.collectable(w.view.Get(key)); ok {
				g.collect(obj)
			}
		}
	}
	g.expirePods()
	g.expireEvents()
	return g.plan, w.err
}

func (g *garbage) collect(obj object) {
	pod, isPod := obj.(*corev1.Pod)
	switch {
	case obj.GetDeletionTimestamp() == nil:
		g.judge(obj)
	case hasFinalizer(obj, metav1.FinalizerOrphanDependents):
		g.orphan(obj)
	case hasFinalizer(obj, metav1.FinalizerDeleteDependents):
		g.foreground(obj)
	case isPod && pod.Spec.NodeName == "" && len(pod.Finalizers) == 0: // no agent will remove it
		g.plan.add((&change{}).remove(pod))
	}
}

// collectable decodes an object if it is being deleted or has owners.
func (w *world) collectable(stored *fsm.Object) (object, bool) {
	if stored == nil {
		return nil, false
	}
	if owned, err := resource.HasOwners(stored); err == nil && !owned && !stored.Deleting {
		return nil, false
	}
	return decode[object](w, stored)
}

// dependents yields the objects that name obj as an owner.
func (g *garbage) dependents(obj object) iter.Seq[object] {
	return func(yield func(object) bool) {
		for stored := range g.index().Find(index.OwnedBy(string(obj.GetUID()))) {
			if dependent, ok := decode[object](g.world, stored); ok && !yield(dependent) {
				return
			}
		}
	}
}

func affectsGarbage(i *impact) {
	switch {
	case i.key.Resource == fsm.ReservationResource:
		i.add(i.key)
		return
	case i.key.Resource == resEvents || i.key.Internal():
		return
	case i.Deleted || i.Object.Deleting:
		i.add(i.key)
		i.addDependents()
	case i.key.Resource == resPods && i.index().Has(i.key, index.Finished):
		i.add(i.key)
	}
	if i.key.Resource == resource.DefinitionResource { // it waits for these; see cleanUp
		if def := i.decoder.Kinds(i.view).Definition(i.key.Name); def != nil && def.Stored.Deleting {
			i.addAll(i.index().Find(index.OwnedByKind(def.Storage.GVK.GroupKind())))
		}
	}
	for _, stored := range []*fsm.Object{i.Prev, i.Object} {
		obj, ok := i.collectable(stored)
		if !ok {
			continue
		}
		for _, ref := range obj.GetOwnerReferences() {
			if owner, known := i.owner(obj, &ref); known && owner == nil {
				i.add(i.key)
			} else if known && owner.Deleting {
				i.add(i.key)
				i.add(owner.Key)
			}
		}
	}
	if i.key.Resource == resNodes && i.Deleted {
		i.add(resource.ResizeKey(i.key.Name))
	}
	if r := i.key.Resource; r == resNodes || r == resServices || r == resIPAddresses {
		former, _ := decode[object](i.world, i.Prev)
		for _, key := range resource.Reservations(former) {
			i.add(key)
		}
	}
}

// kicksGarbage: other changes seldom make work, and wait for the tick.
func kicksGarbage(e fsm.Event) bool {
	return (e.Deleted || e.Object.Deleting) && !e.Object.Key.Internal() && e.Object.Key.Resource != resEvents
}

func hasFinalizer(obj object, name string) bool { return slices.Contains(obj.GetFinalizers(), name) }

// standing says what has become of an owner.
type standing int

const (
	solid   standing = iota // the owner stays, or this controller cannot tell
	waiting                 // the owner is being deleted in the foreground
	absent                  // the owner is gone
)

// owner looks an owner of obj up by its name; it counts only if its UID is the same. known is
// false for a kind that this cluster does not store.
func (w *world) owner(obj object, ref *metav1.OwnerReference) (stored *fsm.Object, known bool) {
	gv, err := schema.ParseGroupVersion(ref.APIVersion)
	if err != nil {
		return nil, false
	}
	kind := w.decoder.KindOfOwner(w.view, gv.WithKind(ref.Kind))
	if kind == nil || (kind.Namespaced && obj.GetNamespace() == "") {
		return nil, false
	}
	if stored = w.view.Get(kind.Key(obj.GetNamespace(), ref.Name)); stored == nil || stored.UID != string(ref.UID) {
		return nil, kind.Definition == nil || !w.routedToService(gv)
	}
	return stored, true
}

// routedToService reports whether an extension API server serves a group version, in place of any CRD.
func (w *world) routedToService(gv schema.GroupVersion) bool {
	s, ok := decode[*apiregistrationv1.APIService](w, w.view.Get(fsm.Key{Resource: resAPIServices, Name: gv.Version + "." + gv.Group}))
	return ok && s.Spec.Service != nil
}

// stands returns the standing of an owner of obj.
func (g *garbage) stands(obj object, ref *metav1.OwnerReference) standing {
	stored, known := g.owner(obj, ref)
	switch {
	case known && stored == nil:
		return absent
	case !known || !stored.Deleting:
		return solid
	}
	if going, ok := decode[object](g.world, stored); ok && hasFinalizer(going, metav1.FinalizerDeleteDependents) {
		return waiting
	}
	return solid
}

// judge decides about an object by its owners. If one of them stays, the object stays,
// and its references to owners that are gone are removed. If none stays, the object is
// deleted, unless it is a system namespace.
func (g *garbage) judge(obj object) {
	count := map[standing]int{}
	var keep []metav1.OwnerReference
	refs := obj.GetOwnerReferences()
	for i := range refs {
		s := g.stands(obj, &refs[i])
		count[s]++
		if s == solid {
			keep = append(keep, refs[i])
		}
	}
	_, isNamespace := obj.(*corev1.Namespace)
	switch {
	case count[solid] == len(refs):
	case count[solid] > 0, isNamespace && slices.Contains(systemNamespaces, obj.GetName()):
		updated := obj.DeepCopyObject().(object)
		updated.SetOwnerReferences(keep)
		g.plan.add((&change{}).live(obj).update(obj, updated))
	case count[waiting] > 0 && g.index().Count(index.OwnedBy(string(obj.GetUID())), 1) > 0:
		g.deleteForeground(obj)
	default:
		g.plan.add((&change{}).delete(obj, g.now))
	}
}

// deleteForeground deletes an object whose owner waits for it. The object's own
// dependents go first. If one of them is waiting, too, the objects own each other in a
// circle. Then this object no longer blocks its owners; otherwise none of them would
// ever be deleted.
func (g *garbage) deleteForeground(obj object) {
	updated := obj.DeepCopyObject().(object)
	updated.SetFinalizers(append(updated.GetFinalizers(), metav1.FinalizerDeleteDependents))
	for dependent := range g.dependents(obj) {
		if dependent.GetDeletionTimestamp() != nil && hasFinalizer(dependent, metav1.FinalizerDeleteDependents) {
			refs := updated.GetOwnerReferences()
			for i := range refs {
				refs[i].BlockOwnerDeletion = nil
			}
			updated.SetOwnerReferences(refs)
			break
		}
	}
	grace := int64(0)
	if k := resource.ForObject(obj); k != nil && k.GracePeriod != nil {
		grace = k.GracePeriod(obj, nil)
	}
	if resource.SetDeleted(updated, g.now, grace) {
		g.plan.add((&change{}).update(obj, updated))
	}
}

// foreground finishes the deletion of an object once no dependent blocks it any more.
func (g *garbage) foreground(obj object) {
	for dependent := range g.dependents(obj) {
		if obj.GetNamespace() != "" && dependent.GetNamespace() != obj.GetNamespace() {
			continue // no object of another namespace can belong to it
		}
		for _, ref := range dependent.GetOwnerReferences() {
			if ref.UID == obj.GetUID() && ptr.Deref(ref.BlockOwnerDeletion, false) {
				return
			}
		}
	}
	g.plan.add((&change{}).dropFinalizer(obj, metav1.FinalizerDeleteDependents))
}

// orphan removes the references of an object's dependents to it. When there are none
// left, it finishes the deletion of the object.
func (g *garbage) orphan(obj object) {
	dependents := slices.Collect(g.dependents(obj))
	if len(dependents) == 0 {
		g.plan.add((&change{}).dropFinalizer(obj, metav1.FinalizerOrphanDependents))
		return
	}
	for batch := range slices.Chunk(dependents, garbageBatch) {
		c := &change{}
		for _, dependent := range batch {
			released := dependent.DeepCopyObject().(object)
			disowned(released, obj.GetUID())
			c.update(dependent, released)
		}
		g.plan.add(c)
	}
}

// releaseReservation deletes a reservation that no object holds. That is always safe:
// an object and the reservations of its address, ports or pod range are created by the
// same command.
func (g *garbage) releaseReservation(reservation *fsm.Object) {
	if reservation == nil {
		return
	}
	switch kind, name, _ := strings.Cut(reservation.Key.Name, "/"); kind + "/" {
	case resource.ClusterIPPrefix, resource.NodePortPrefix, resource.PodCIDRPrefix:
	case resource.ResizePrefix:
		if node := (fsm.Key{Resource: resNodes, Name: name}); g.view.Get(node) == nil {
			g.plan.add((&change{}).absent(node).op(fsm.Op{Verb: fsm.Delete, Key: reservation.Key, UID: reservation.UID}))
		}
		return
	default:
		return // other reservations are not held by objects
	}
	for claimant := range g.index().Find(index.Claims(reservation.Key)) { // its holder is among them
		if claimant.UID == reservation.UID {
			return
		}
	}
	g.plan.add(&change{
		pre: []fsm.Precondition{{Key: reservation.Key, UID: reservation.UID, Revision: reservation.Modified}},
		ops: []fsm.Op{{Verb: fsm.Delete, Key: reservation.Key, UID: reservation.UID}},
	})
}
