package resource

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"

	"k8s.io/apimachinery/pkg/runtime/schema"

	"github.com/shepherd-project/shepherd/fsm"
)

// Registry is the kinds of one view: the built-in ones and those of its CRDs. It is immutable.
type Registry struct {
	revision    uint64        // of the view that it was first derived from
	stored      []*fsm.Object // the CRDs
	definitions []*Definition
	byName      map[string]*Definition
	byKind      map[schema.GroupKind]*Definition // established ones
	err         error
}

// registryCache caches the newest Registry.
type registryCache struct {
	newest atomic.Pointer[Registry]

	mu       sync.Mutex
	complete *func(*Definition) // a pointer keeps Decoder comparable
}

// CompleteWith sets the function that adds schemas and conversion to the kinds of each new
// Definition. Without it, they have names, subresources and field selectors only.
func (d *Decoder) CompleteWith(complete func(*Definition)) {
	d.registries.mu.Lock()
	defer d.registries.mu.Unlock()
	d.registries.complete = &complete
	d.registries.newest.Store(nil)
}

// Kinds returns the registry of a view. It is the same value until a CRD changes, and then only
// that CRD is read.
func (d *Decoder) Kinds(v *fsm.View) *Registry {
	c := &d.registries
	if r := c.newest.Load(); r.matches(v) {
		return r
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	last := c.newest.Load()
	if last.matches(v) {
		return last
	}
	if last == nil {
		last = &Registry{}
	}
	r := &Registry{
		revision: v.Revision(), stored: slices.Collect(v.List(DefinitionResource, "")),
		byName: map[string]*Definition{}, byKind: map[schema.GroupKind]*Definition{},
	}
	for _, stored := range r.stored {
		def := last.byName[stored.Key.Name]
		if def == nil || def.Stored != stored {
			var err error
			if def, err = newDefinition(stored); err != nil {
				r.err = errors.Join(r.err, err)
				continue
			}
			if c.complete != nil {
				(*c.complete)(def)
			}
		}
		r.add(def)
	}
	if r.revision >= last.revision {
		c.newest.Store(r)
	}
	return r
}

func (r *Registry) add(def *Definition) {
	r.definitions = append(r.definitions, def)
	r.byName[def.Stored.Key.Name] = def
	gk := def.Storage.GVK.GroupKind()
	if other := r.byKind[gk]; isEstablished(def.Summary) && (other == nil || def.Stored.Created < other.Stored.Created) {
		r.byKind[gk] = def
	}
}

func (r *Registry) matches(v *fsm.View) bool {
	if r == nil {
		return false
	}
	rest := r.stored
	for stored := range v.List(DefinitionResource, "") {
		if len(rest) == 0 || rest[0] != stored {
			return false
		}
		rest = rest[1:]
	}
	return len(rest) == 0
}

// Err reports the CRDs that cannot be decoded. They are left out.
func (r *Registry) Err() error { return r.err }

// Definitions returns the CRDs, sorted by name. The slice must not be changed.
func (r *Registry) Definitions() []*Definition { return r.definitions }

// Definition returns the CRD of that name, or nil.
func (r *Registry) Definition(name string) *Definition { return r.byName[name] }

// All returns one kind for each resource that is stored, the built-in ones first.
func (r *Registry) All() []*Kind {
	all := slices.Clone(All())
	for _, def := range r.definitions {
		all = append(all, def.Storage)
	}
	return all
}

// Served returns every kind that clients can ask for, the built-in ones first.
func (r *Registry) Served() []*Kind {
	all := Served()
	for _, def := range r.definitions {
		all = append(all, def.Kinds...)
	}
	return all
}

// ByResource returns the served kind that a URL names, or nil.
func (r *Registry) ByResource(gvr schema.GroupVersionResource) *Kind {
	if k := ByResource(gvr); k != nil {
		return k
	}
	return r.byName[gvr.GroupResource().String()].served(gvr.GroupVersion())
}

// ByKind returns the served kind of an apiVersion and kind, or nil.
func (r *Registry) ByKind(gvk schema.GroupVersionKind) *Kind {
	if k := ByKind(gvk); k != nil {
		return k
	}
	return r.byKind[gvk.GroupKind()].served(gvk.GroupVersion())
}

// ByGroupKind returns a kind in its storage version, or nil.
func (r *Registry) ByGroupKind(gk schema.GroupKind) *Kind {
	for _, k := range All() {
		if k.GVK.GroupKind() == gk {
			return k
		}
	}
	if def := r.byKind[gk]; def != nil {
		return def.Storage
	}
	return nil
}

// KindOfOwner returns the kind that an owner reference names, or nil. The version of a custom
// kind does not matter: references outlive versions.
func (d *Decoder) KindOfOwner(v *fsm.View, gvk schema.GroupVersionKind) *Kind {
	if k := ByKind(gvk); k != nil {
		return k
	}
	if def := d.Kinds(v).byKind[gvk.GroupKind()]; def != nil {
		return def.Storage
	}
	return nil
}

func (d *Definition) served(gv schema.GroupVersion) *Kind {
	if d == nil {
		return nil
	}
	for _, k := range d.Kinds {
		if k.GVK.GroupVersion() == gv {
			return k
		}
	}
	return nil
}
