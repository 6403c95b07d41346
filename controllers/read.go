package controllers

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/fsm"
)

// This file is how planners read the state. A decoding error is kept in world.err, and the
// planner returns it at its end: the whole plan is dropped then.

// everything is the key that stands for all that a controller looks after.
var everything = fsm.Key{}

// keys yields the keys of a resource that this pass has to plan. Their objects may be gone. What
// is added to the plan meanwhile is recorded for that key.
func (w *world) keys(p *plan, groupResource string) iter.Seq[fsm.Key] {
	return func(yield func(fsm.Key) bool) {
		if !w.partial {
			for o := range w.view.List(groupResource, "") {
				if p.begin(o.Key); !yield(o.Key) {
					return
				}
			}
			return
		}
		for _, key := range w.scope {
			if key.Resource != groupResource {
				continue
			}
			if p.begin(key); !yield(key) {
				return
			}
		}
	}
}

// each is keys for the objects that exist.
func each[T object](w *world, p *plan, groupResource string) iter.Seq[T] {
	return func(yield func(T) bool) {
		for key := range w.keys(p, groupResource) {
			if obj, ok := decode[T](w, w.view.Get(key)); ok && !yield(obj) {
				return
			}
		}
	}
}

// inScope reports whether this pass has to plan a key.
func (w *world) inScope(key fsm.Key) bool {
	_, found := slices.BinarySearchFunc(w.scope, key, fsm.Key.Compare)
	return found || !w.partial
}

// decode returns the typed form of a stored object, and false for nil.
func decode[T object](w *world, stored *fsm.Object) (obj T, ok bool) {
	if stored == nil {
		return obj, false
	}
	w.reads++
	decoded, err := w.decoder.Decode(stored)
	if obj, ok = decoded.(T); !ok {
		w.err = cmp.Or(w.err, err, fmt.Errorf("decode %s: it is a %T, not a %T", stored.Key, decoded, obj))
	}
	return obj, ok
}

func decodeAll[T object](w *world, stored iter.Seq[*fsm.Object]) (all []T) {
	for o := range stored {
		if obj, ok := decode[T](w, o); ok {
			all = append(all, obj)
		}
	}
	return all
}

// lookup returns an object, or nil.
func lookup[T object](w *world, groupResource, namespace, name string) T {
	obj, _ := decode[T](w, w.view.Get(fsm.Key{Resource: groupResource, Namespace: namespace, Name: name}))
	return obj
}

// index returns the index of the view.
func (w *world) index() *index.Snapshot {
	if w.indexed == nil {
		w.indexed = index.Build(w.view)
	}
	return w.indexed
}

// find returns the objects that are in the sets of all terms.
func find[T object](w *world, terms ...index.Term) []T {
	return decodeAll[T](w, w.index().Find(terms...))
}

// selected returns the objects of a namespace that match a selector and all terms.
func selected[T object](w *world, groupResource, namespace string, selector labels.Selector, terms ...index.Term) []T {
	candidates := decodeAll[T](w, w.index().Select(groupResource, namespace, selector, terms...))
	return slices.DeleteFunc(candidates, func(obj T) bool { return !selector.Matches(labels.Set(obj.GetLabels())) })
}

// live reports whether a namespace takes new objects.
func (w *world) live(namespace string) bool {
	ns := w.view.Get(fsm.Key{Resource: resNamespaces, Name: namespace})
	return ns != nil && !ns.Deleting
}

// nodeCache holds the Nodes that one controller has decoded.
type nodeCache map[*fsm.Object]*corev1.Node

// allNodes returns the nodes by name. They stay decoded from pass to pass: in a large cluster
// they would not fit the shared cache.
func (w *world) allNodes() []*corev1.Node {
	if w.nodes == nil {
		w.nodes = nodeCache{}
	}
	nodes := make([]*corev1.Node, 0, len(w.nodes))
	for stored := range w.view.List(resNodes, "") {
		node, ok := w.nodes[stored]
		if !ok {
			if node, ok = decode[*corev1.Node](w, stored); !ok {
				continue
			}
			w.nodes[stored] = node
		}
		nodes = append(nodes, node)
	}
	if len(w.nodes) > len(nodes)+len(nodes)/8 {
		maps.DeleteFunc(w.nodes, func(stored *fsm.Object, _ *corev1.Node) bool { return w.view.Get(stored.Key) != stored })
	}
	return nodes
}

// owned finds the objects of one resource by their controller, once in a pass.
type owned[T object] struct {
	w        *world
	resource string
	found    map[types.UID][]T
}

func newOwned[T object](w *world, groupResource string) owned[T] {
	return owned[T]{w, groupResource, map[types.UID][]T{}}
}

// by returns the objects of a controller. Anybody can write somebody else's UID into an object,
// so it counts only in the controller's own namespace.
func (o owned[T]) by(owner metav1.Object) []T {
	all, known := o.found[owner.GetUID()]
	if known {
		return all
	}
	for stored := range o.w.index().Find(index.OwnedBy(string(owner.GetUID()))) {
		if stored.Key.Resource != o.resource || stored.Key.Namespace != owner.GetNamespace() {
			continue
		}
		if obj, ok := decode[T](o.w, stored); ok && metav1.IsControlledBy(obj, owner) {
			all = append(all, obj)
		}
	}
	o.found[owner.GetUID()] = all
	return all
}

// orphans returns the objects without a controller that the owner's selector matches.
func (o owned[T]) orphans(owner metav1.Object, selector labels.Selector) []T {
	return selected[T](o.w, o.resource, owner.GetNamespace(), selector, index.Orphans(o.resource, owner.GetNamespace()))
}

// controllerIn returns the controller of an object if it exists and is of that resource, or nil.
func (w *world) controllerIn(groupResource string, obj metav1.Object) *fsm.Object {
	ref := controllerOf(obj)
	if ref == nil {
		return nil
	}
	stored := w.view.Get(fsm.Key{Resource: groupResource, Namespace: obj.GetNamespace(), Name: ref.Name})
	if stored == nil || stored.UID != string(ref.UID) {
		return nil
	}
	return stored
}

// memoize returns a function that calls f once for each argument.
func memoize[K comparable, V any](f func(K) V) func(K) V {
	known := map[K]V{}
	return func(key K) V {
		v, ok := known[key]
		if !ok {
			v = f(key)
			known[key] = v
		}
		return v
	}
}
