package plan

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// Everything is the key that stands for all objects of a controller.
var Everything = fsm.Key{}

// Keys yields the keys of a resource that this pass has to plan. Their objects may be gone. What
// is added to the plan meanwhile is recorded for that key. Keys beyond the budget of the pass are deferred.
func (w *World) Keys(p *Plan, groupResource string) iter.Seq[fsm.Key] {
	return func(yield func(fsm.Key) bool) {
		if !w.Partial {
			for o := range w.View.List(groupResource, "") {
				p.Begin(o.Key)
				if !yield(o.Key) {
					return
				}
			}
			return
		}
		for _, key := range w.Scope {
			if key.Resource != groupResource {
				continue
			}
			if w.begin(p, key) && !yield(key) {
				return
			}
		}
	}
}

// Each is World.Keys for the objects that exist.
func Each[T Object](w *World, p *Plan, groupResource string) iter.Seq[T] {
	return func(yield func(T) bool) {
		for key := range w.Keys(p, groupResource) {
			if obj, ok := Decode[T](w, w.View.Get(key)); ok && !yield(obj) {
				return
			}
		}
	}
}

// InScope reports whether this pass has to plan a key.
func (w *World) InScope(key fsm.Key) bool {
	_, found := slices.BinarySearchFunc(w.Scope, key, fsm.Key.Compare)
	return found || !w.Partial
}

// Decode returns the typed form of a stored object, and false for nil.
func Decode[T Object](w *World, stored *fsm.Object) (obj T, ok bool) {
	if stored == nil {
		return obj, false
	}
	w.Reads++
	w.ReadBytes += decodedFactor * len(stored.Data)
	decoded, err := w.Decoder.Decode(stored)
	if obj, ok = decoded.(T); !ok {
		w.Err = cmp.Or(w.Err, err, fmt.Errorf("decode %s: it is a %T, not a %T", stored.Key, decoded, obj))
	}
	return obj, ok
}

// DecodeAll returns the typed forms of stored objects. It skips nil.
func DecodeAll[T Object](w *World, stored iter.Seq[*fsm.Object]) (all []T) {
	for o := range stored {
		if obj, ok := Decode[T](w, o); ok {
			all = append(all, obj)
		}
	}
	return all
}

// Lookup returns an object, or nil.
func Lookup[T Object](w *World, groupResource, namespace, name string) T {
	obj, _ := Decode[T](w, w.View.Get(fsm.Key{Resource: groupResource, Namespace: namespace, Name: name}))
	return obj
}

// Index returns the index of the view.
func (w *World) Index() *index.Snapshot {
	if w.Snapshot == nil {
		w.Snapshot = index.Build(w.View)
	}
	return w.Snapshot
}

// Find returns the objects that are in the sets of all terms.
func Find[T Object](w *World, terms ...index.Term) []T {
	return DecodeAll[T](w, w.Index().Find(terms...))
}

// Selected returns the objects of a namespace that match a selector and all terms.
func Selected[T Object](w *World, groupResource, namespace string, selector labels.Selector, terms ...index.Term) []T {
	candidates := DecodeAll[T](w, w.Index().Select(groupResource, namespace, selector, terms...))
	return slices.DeleteFunc(candidates, func(obj T) bool { return !selector.Matches(labels.Set(obj.GetLabels())) })
}

// NamespaceActive reports whether a namespace takes new objects.
func (w *World) NamespaceActive(namespace string) bool {
	ns := w.View.Get(fsm.Key{Resource: res.Namespaces, Name: namespace})
	return ns != nil && !ns.Deleting
}

// NodeCache holds the Nodes that one controller has decoded.
type NodeCache map[*fsm.Object]*corev1.Node

// AllNodes returns the nodes by name. They stay decoded from pass to pass: in a large cluster
// they would not fit the shared cache.
func (w *World) AllNodes() []*corev1.Node {
	if w.Nodes == nil {
		w.Nodes = NodeCache{}
	}
	nodes := make([]*corev1.Node, 0, len(w.Nodes))
	for stored := range w.View.List(res.Nodes, "") {
		node, ok := w.Nodes[stored]
		if !ok {
			if node, ok = Decode[*corev1.Node](w, stored); !ok {
				continue
			}
			w.Nodes[stored] = node
		}
		nodes = append(nodes, node)
	}
	if len(w.Nodes) > len(nodes)+len(nodes)/8 {
		maps.DeleteFunc(w.Nodes, func(stored *fsm.Object, _ *corev1.Node) bool { return w.View.Get(stored.Key) != stored })
	}
	return nodes
}

// Owned finds the objects of one resource by their controller, once in a pass.
type Owned[T Object] struct {
	w        *World
	resource string
	found    map[types.UID][]T
}

// NewOwned returns an empty cache for the objects of a resource.
func NewOwned[T Object](w *World, groupResource string) Owned[T] {
	return Owned[T]{w, groupResource, map[types.UID][]T{}}
}

// By returns the objects of a controller. Any user can write another's UID into an owner reference,
// so it counts only in the controller's own namespace.
func (o Owned[T]) By(owner metav1.Object) []T {
	all, known := o.found[owner.GetUID()]
	if known {
		return all
	}
	for stored := range o.w.Index().Find(index.OwnedBy(string(owner.GetUID()))) {
		if stored.Key.Resource != o.resource || stored.Key.Namespace != owner.GetNamespace() {
			continue
		}
		if obj, ok := Decode[T](o.w, stored); ok && metav1.IsControlledBy(obj, owner) {
			all = append(all, obj)
		}
	}
	o.found[owner.GetUID()] = all
	return all
}

// Orphans returns the objects without a controller that the owner's selector matches.
func (o Owned[T]) Orphans(owner metav1.Object, selector labels.Selector) []T {
	return Selected[T](o.w, o.resource, owner.GetNamespace(), selector, index.Orphans(o.resource, owner.GetNamespace()))
}

// ControllerIn returns the controller of an object if it exists and is of that resource, or nil.
func (w *World) ControllerIn(groupResource string, obj metav1.Object) *fsm.Object {
	ref := ControllerOf(obj)
	if ref == nil {
		return nil
	}
	stored := w.View.Get(fsm.Key{Resource: groupResource, Namespace: obj.GetNamespace(), Name: ref.Name})
	if stored == nil || stored.UID != string(ref.UID) {
		return nil
	}
	return stored
}

// List returns the objects of a resource in a namespace, or in all for "".
func List[T runtime.Object](w *World, groupResource, namespace string) ([]T, error) {
	return resource.List[T](w.Decoder, w.View, groupResource, namespace)
}

// Get returns an object and whether it exists.
func Get[T runtime.Object](w *World, groupResource, namespace, name string) (T, bool, error) {
	return resource.Get[T](w.Decoder, w.View, groupResource, namespace, name)
}
