package controllers

import (
	"slices"
	"strings"
	"time"

	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	resDefinitions = resource.DefinitionResource
	// cleanupPass is how many objects of a deleted CRD one pass deletes.
	cleanupPass = 1000
	// dependentsWait is how often a deleted CRD checks whether the garbage collector is done.
	dependentsWait = 200 * time.Millisecond
)

// definitionController returns the controller of CRD names and CRD deletion.
func definitionController(c *Config) controller {
	return controller{
		name:    "custom resources",
		period:  c.GCPeriod,
		kinds:   []string{resDefinitions},
		custom:  true,
		kicks:   kicksDefinitions,
		affects: affectsDefinitions,
		plan:    planDefinitions,
	}
}

// planDefinitions gives CRDs the names that have become free, and deletes the objects of deleted
// CRDs. It reads no schema and calls no conversion webhook.
func planDefinitions(w *world) (*plan, error) {
	p, kinds := &plan{}, w.decoder.Kinds(w.view)
	if err := kinds.Err(); err != nil {
		p.problem(err)
	}
	renamed := map[string]bool{} // one CRD of a group per pass: two may wait for the same name
	for _, def := range kinds.Definitions() {
		if def.Stored.Deleting {
			w.cleanUp(p, def)
			continue
		}
		next := def.Summary.DeepCopy()
		kinds.Establish(next, w.now)
		if renamed[next.Spec.Group] || apiequality.Semantic.DeepEqual(next.Status, def.Summary.Status) {
			continue
		}
		if crd, ok := decode[*apiextensionsv1.CustomResourceDefinition](w, def.Stored); ok {
			updated := *crd
			updated.Status, renamed[next.Spec.Group] = next.Status, true
			p.add((&change{}).update(crd, &updated))
		}
	}
	for _, name := range customResources(w.view) {
		if key := (fsm.Key{Resource: resource.DefinitionResource, Name: name}); w.view.Get(key) == nil {
			w.removeLeftovers(p, key)
		}
	}
	return p, w.err
}

func affectsDefinitions(i *impact) {
	if i.key.Resource == resource.DefinitionResource {
		i.add(everything)
	} else if i.Deleted && isCustom(i.key.Resource) {
		if crd := i.view.Get(fsm.Key{Resource: resource.DefinitionResource, Name: i.key.Resource}); crd == nil || crd.Deleting {
			i.add(everything)
		}
	}
}

func kicksDefinitions(e fsm.Event) bool {
	return e.Deleted || e.Object.Key.Resource == resource.DefinitionResource
}

// isCustom reports whether a resource in a key is that of a CRD.
func isCustom(name string) bool {
	return strings.Contains(name, ".") && resource.ByGroupResource(name) == nil && !(fsm.Key{Resource: name}).Internal()
}

// customResources returns those that have objects.
func customResources(v *fsm.View) (names []string) {
	for _, name := range v.Resources() {
		if isCustom(name) {
			names = append(names, name)
		}
	}
	return names
}

// cleanUp deletes the objects of a terminating CRD, which takes no new ones, and then releases it.
func (w *world) cleanUp(p *plan, def *resource.Definition) {
	empty, deleted := true, 0
	for stored := range w.view.List(def.Summary.Name, "") {
		if empty = false; stored.Deleting {
			continue
		}
		if deleted++; deleted > cleanupPass {
			p.again(minWait)
			break
		}
		if obj, ok := decode[object](w, stored); ok {
			p.add((&change{}).delete(obj, w.now))
		}
	}
	if !empty || !hasFinalizer(def.Summary, apiextensionsv1.CustomResourceCleanupFinalizer) {
		return
	}
	// Without the CRD, the garbage collector could no longer tell that these owners are gone.
	for dependent := range w.index().Find(index.OwnedByKind(def.Storage.GVK.GroupKind())) {
		if !dependent.Deleting && w.lostOwnerOf(def, dependent) {
			p.again(dependentsWait)
			return
		}
	}
	if crd, ok := decode[object](w, def.Stored); ok {
		p.add((&change{}).dropFinalizer(crd, apiextensionsv1.CustomResourceCleanupFinalizer))
	}
}

// lostOwnerOf reports whether the garbage collector finds that an owner of the CRD's kind is gone.
func (w *world) lostOwnerOf(def *resource.Definition, dependent *fsm.Object) bool {
	obj, ok := decode[object](w, dependent)
	return ok && slices.ContainsFunc(obj.GetOwnerReferences(), func(ref metav1.OwnerReference) bool {
		owner, known := w.owner(obj, &ref)
		return known && owner == nil && w.decoder.KindOfOwner(w.view, schema.FromAPIVersionAndKind(ref.APIVersion, ref.Kind)).GroupResource() == def.Summary.Name
	})
}

// removeLeftovers removes the objects of a CRD whose finalizer was removed by hand. No client can
// reach them any more, so their own finalizers would never go.
func (w *world) removeLeftovers(p *plan, crd fsm.Key) {
	c := (&change{}).absent(crd)
	for stored := range w.view.List(crd.Name, "") {
		if len(c.ops) == garbageBatch || !resource.IsCustom(stored) {
			break
		}
		c.op(resource.DeleteOp(stored))
	}
	p.add(c)
}
