// Package garbage deletes objects whose owners are gone, expired Events and pods, unused
// reservations, and the objects of deleted CRDs. It also accepts CRD names that have become free.
//
// Only the sweep finds expired Events, so they can outlive their TTL by one sweep.
package garbage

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
	"github.com/shepherd-project/shepherd/controllers/internal/config"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// pass is one pass of the garbage collector. If an owner's UID is not in the view, the owner cannot
// return, because UIDs are never reused. So its dependents can be deleted without a precondition on
// the owner. Most objects neither have an owner nor need any other work here, and are not decoded.
type pass struct {
	*plan.World
	plan *plan.Plan
}

// collectedResources lists the resources that the garbage collector looks at.
var collectedResources = sync.OnceValue(func() []string {
	all := []string{fsm.ReservationResource}
	for _, kind := range resource.All() {
		if name := kind.GroupResource(); name != res.Events && !slices.Contains(all, name) {
			all = append(all, name)
		}
	}
	return append(all, res.Events) // they are the most, and the least urgent
})

// Controller returns the garbage collector.
func Controller(c *config.Config) plan.Controller {
	return plan.Controller{
		Name:         "garbage",
		Period:       c.GCPeriod,
		Kicks:        kicks,
		Affects:      affects,
		Sweeps:       collectedResources(),
		MoreSweeps:   res.Custom,
		SweepExpires: true,
		Plan:         Plan,
	}
}

// Plan deletes objects whose owners are gone, carries out deletions in the
// foreground and with orphaning, deletes reservations that no object holds, and deletes
// old events and finished pods.
func Plan(w *plan.World) (*plan.Plan, error) {
	g := &pass{World: w, plan: &plan.Plan{}}
	for _, name := range append(res.Custom(w.View), collectedResources()...) {
		if name == res.Events {
			continue // events own nothing, and nothing owns them
		}
		for key := range w.Keys(g.plan, name) {
			if name == fsm.ReservationResource {
				g.releaseReservation(w.View.Get(key))
			} else if obj, ok := collectable(w, w.View.Get(key)); ok {
				g.collect(obj)
			}
		}
	}
	g.expirePods()
	g.expireEvents()
	return g.plan, w.Err
}

func (g *pass) collect(obj plan.Object) {
	pod, isPod := obj.(*corev1.Pod)
	switch {
	case obj.GetDeletionTimestamp() == nil:
		g.checkOwners(obj)
	case plan.HasFinalizer(obj, metav1.FinalizerOrphanDependents):
		g.orphanDependents(obj)
	case plan.HasFinalizer(obj, metav1.FinalizerDeleteDependents):
		g.finishForeground(obj)
	case isPod && pod.Spec.NodeName == "" && len(pod.Finalizers) == 0: // no agent will remove it
		g.plan.Add((&plan.Change{}).Remove(pod))
	}
}

// collectable decodes an object if it is being deleted or has owners.
func collectable(w *plan.World, stored *fsm.Object) (plan.Object, bool) {
	if stored == nil {
		return nil, false
	}
	if owned, err := resource.HasOwners(stored); err == nil && !owned && !stored.Deleting {
		return nil, false
	}
	return plan.Decode[plan.Object](w, stored)
}

// dependents yields the objects that name obj as an owner.
func (g *pass) dependents(obj plan.Object) iter.Seq[plan.Object] {
	return func(yield func(plan.Object) bool) {
		for stored := range g.Index().Find(index.OwnedBy(string(obj.GetUID()))) {
			if dependent, ok := plan.Decode[plan.Object](g.World, stored); ok && !yield(dependent) {
				return
			}
		}
	}
}

func affects(i *plan.Impact) {
	switch {
	case i.Key.Resource == fsm.ReservationResource:
		i.Add(i.Key)
		return
	case i.Key.Resource == res.Events || i.Key.Internal():
		return
	case i.Deleted || i.Object.Deleting:
		i.Add(i.Key)
		i.AddDependents()
	case i.Key.Resource == res.Pods && i.Index().Has(i.Key, index.Finished):
		i.Add(i.Key)
	}
	if i.Key.Resource == resource.DefinitionResource { // it waits for these; see finalizeCRD
		if def := i.Decoder.Kinds(i.View).Definition(i.Key.Name); def != nil && def.Stored.Deleting {
			i.AddAll(i.Index().Find(index.OwnedByKind(def.Storage.GVK.GroupKind())))
		}
	}
	for _, stored := range []*fsm.Object{i.Prev, i.Object} {
		obj, ok := collectable(i.World, stored)
		if !ok {
			continue
		}
		for _, ref := range obj.GetOwnerReferences() {
			if owner, known := findOwner(i.World, obj, &ref); known && owner == nil {
				i.Add(i.Key)
			} else if known && owner.Deleting {
				i.Add(i.Key)
				i.Add(owner.Key)
			}
		}
	}
	if i.Key.Resource == res.Nodes && i.Deleted {
		i.Add(resource.ResizeKey(i.Key.Name))
	}
	if r := i.Key.Resource; r == res.Nodes || r == res.Services || r == res.IPAddresses {
		former, _ := plan.Decode[plan.Object](i.World, i.Prev)
		for _, key := range resource.Reservations(former) {
			i.Add(key)
		}
	}
}

// kicks selects deletions. Other changes seldom cause work, and wait for the tick.
func kicks(e fsm.Event) bool {
	return (e.Deleted || e.Object.Deleting) && !e.Object.Key.Internal() && e.Object.Key.Resource != res.Events
}

// ownerState says what has become of an owner.
type ownerState int

const (
	ownerExists  ownerState = iota // the owner stays, or this controller cannot tell
	ownerWaiting                   // the owner is being deleted in the foreground
	ownerGone                      // the owner is gone
)

// findOwner looks an owner of obj up by its name; it counts only if its UID is the same. known is
// false for a kind that this cluster does not store.
func findOwner(w *plan.World, obj plan.Object, ref *metav1.OwnerReference) (stored *fsm.Object, known bool) {
	gv, err := schema.ParseGroupVersion(ref.APIVersion)
	if err != nil {
		return nil, false
	}
	kind := w.Decoder.KindOfOwner(w.View, gv.WithKind(ref.Kind))
	if kind == nil || (kind.Namespaced && obj.GetNamespace() == "") {
		return nil, false
	}
	if stored = w.View.Get(kind.Key(obj.GetNamespace(), ref.Name)); stored == nil || stored.UID != string(ref.UID) {
		return nil, kind.Definition == nil || !routedToService(w, gv)
	}
	return stored, true
}

// routedToService reports whether an extension API server serves a group version, in place of any CRD.
func routedToService(w *plan.World, gv schema.GroupVersion) bool {
	s, ok := plan.Decode[*apiregistrationv1.APIService](w, w.View.Get(fsm.Key{Resource: res.APIServices, Name: gv.Version + "." + gv.Group}))
	return ok && s.Spec.Service != nil
}

// ownerState returns the state of an owner of obj.
func (g *pass) ownerState(obj plan.Object, ref *metav1.OwnerReference) ownerState {
	stored, known := findOwner(g.World, obj, ref)
	switch {
	case known && stored == nil:
		return ownerGone
	case !known || !stored.Deleting:
		return ownerExists
	}
	if going, ok := plan.Decode[plan.Object](g.World, stored); ok && plan.HasFinalizer(going, metav1.FinalizerDeleteDependents) {
		return ownerWaiting
	}
	return ownerExists
}

// checkOwners deletes an object none of whose owners exists, unless it is a system namespace. If
// one exists, it only removes the references to the others.
func (g *pass) checkOwners(obj plan.Object) {
	count := map[ownerState]int{}
	var keep []metav1.OwnerReference
	refs := obj.GetOwnerReferences()
	for i := range refs {
		s := g.ownerState(obj, &refs[i])
		count[s]++
		if s == ownerExists {
			keep = append(keep, refs[i])
		}
	}
	_, isNamespace := obj.(*corev1.Namespace)
	switch {
	case count[ownerExists] == len(refs):
	case count[ownerExists] > 0, isNamespace && slices.Contains(resource.SystemNamespaces(), obj.GetName()):
		updated := obj.DeepCopyObject().(plan.Object)
		updated.SetOwnerReferences(keep)
		g.plan.Add((&plan.Change{}).IfLive(obj).Update(obj, updated))
	case count[ownerWaiting] > 0 && g.Index().Count(index.OwnedBy(string(obj.GetUID())), 1) > 0:
		g.deleteForeground(obj)
	default:
		g.addDeletion(g.ifOwnersUnchanged(obj).Delete(obj, g.Now))
	}
}

// addDeletion plans a change that may remove its one object. If that is a Service, its Endpoints go too.
func (g *pass) addDeletion(c *plan.Change) {
	if len(c.Ops) > 0 && c.Ops[0].Verb == fsm.Delete {
		endpoints, err := resource.DeleteEndpointsWith(g.Decoder, g.View, c.Ops[0].Key, g.Now)
		if err != nil {
			c.Fail(err)
		}
		c.Pre, c.Ops = append(c.Pre, endpoints.Pre...), append(c.Ops, endpoints.Ops...)
	}
	g.plan.Add(c)
}

// ifOwnersUnchanged begins the deletion of a dependent. An owner that waits for it can still be told
// to orphan it. Pods are exempt: each deletion changes their owner's status, and would reject the others.
func (g *pass) ifOwnersUnchanged(obj plan.Object) *plan.Change {
	c := &plan.Change{}
	if _, isPod := obj.(*corev1.Pod); isPod {
		return c
	}
	for _, ref := range obj.GetOwnerReferences() {
		if owner, _ := findOwner(g.World, obj, &ref); owner != nil {
			c.Pre = append(c.Pre, fsm.Precondition{Key: owner.Key, UID: owner.UID, Revision: owner.Modified})
		}
	}
	return c
}

// deleteForeground deletes an object whose owner waits for it. The object's own
// dependents go first. If one of them is waiting, too, the objects own each other in a
// circle. Then this object no longer blocks its owners; otherwise none of them would
// ever be deleted.
func (g *pass) deleteForeground(obj plan.Object) {
	updated := obj.DeepCopyObject().(plan.Object)
	updated.SetFinalizers(append(updated.GetFinalizers(), metav1.FinalizerDeleteDependents))
	for dependent := range g.dependents(obj) {
		if dependent.GetDeletionTimestamp() != nil && plan.HasFinalizer(dependent, metav1.FinalizerDeleteDependents) {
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
	if resource.SetDeleted(updated, g.Now, grace) {
		g.plan.Add(g.ifOwnersUnchanged(obj).Update(obj, updated))
	}
}

// finishForeground finishes the deletion of an object once no dependent blocks it any more.
func (g *pass) finishForeground(obj plan.Object) {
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
	g.addDeletion((&plan.Change{}).RemoveFinalizer(obj, metav1.FinalizerDeleteDependents))
}

// orphanDependents removes the references of an object's dependents to it. When there are none
// left, it finishes the deletion of the object.
func (g *pass) orphanDependents(obj plan.Object) {
	if g.Index().Count(index.OwnedBy(string(obj.GetUID())), 1) == 0 {
		g.addDeletion((&plan.Change{}).RemoveFinalizer(obj, metav1.FinalizerOrphanDependents))
		return
	}
	g.plan.RequeueAfter(plan.ConflictWait) // a released dependent is no kick
	c := &plan.Change{}
	for dependent := range g.dependents(obj) {
		released := dependent.DeepCopyObject().(plan.Object)
		plan.RemoveOwner(released, obj.GetUID())
		c.Update(dependent, released)
		if len(c.Ops) == plan.DeleteBatch || c.IsLarge() {
			g.plan.Add(c)
			c = &plan.Change{}
			if g.plan.Truncated {
				return
			}
		}
	}
	g.plan.Add(c)
}

// releaseReservation deletes a reservation that no object holds. That is always safe: one command
// creates an object and the reservations of its cluster IP, node ports or pod CIDR.
func (g *pass) releaseReservation(reservation *fsm.Object) {
	if reservation == nil {
		return
	}
	switch kind, name, _ := strings.Cut(reservation.Key.Name, "/"); kind + "/" {
	case resource.ClusterIPPrefix, resource.NodePortPrefix, resource.PodCIDRPrefix:
	case resource.ResizePrefix:
		if node := (fsm.Key{Resource: res.Nodes, Name: name}); g.View.Get(node) == nil {
			g.plan.Add((&plan.Change{}).IfAbsent(node).AddOp(fsm.Op{Verb: fsm.Delete, Key: reservation.Key, UID: reservation.UID}))
		}
		return
	default:
		return // other reservations are not held by objects
	}
	for claimant := range g.Index().Find(index.Claims(reservation.Key)) { // its owner is among them
		if claimant.UID == reservation.UID {
			return
		}
	}
	g.plan.Add(&plan.Change{
		Pre: []fsm.Precondition{{Key: reservation.Key, UID: reservation.UID, Revision: reservation.Modified}},
		Ops: []fsm.Op{{Verb: fsm.Delete, Key: reservation.Key, UID: reservation.UID}},
	})
}
