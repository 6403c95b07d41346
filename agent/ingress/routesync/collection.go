package routesync

import (
	"context"
	"fmt"
	"reflect"
	"slices"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/shepherd-project/shepherd/agent/upstream/apiclient"
	"github.com/shepherd-project/shepherd/agent/upstream/listwatch"
	"github.com/shepherd-project/shepherd/api/ingress"
)

// pageSize is how many objects a list holds before they are reduced.
const pageSize = 500

// collection is a session's copy of one kind. The session's lock guards items.
type collection[O metav1.Object, T any] struct {
	// reduce returns what is kept of an object, or nil for nothing.
	reduce func(O) *T
	// changed is called with the lock held, if the versions differ. Either version may be nil.
	changed func(name ingress.Name, old, now *T)
	// optional is set for a kind that the servers may lack. It is empty then.
	optional bool
	// keepsList is set for a kind that ingress.Input has as a list.
	keepsList bool

	items map[ingress.Name]*T
	// list has the items too, if keepsList is set. They keep their order, which ingress.Tracker compares fastest.
	list []*T
}

// replaceInList follows a change of items. Either version may be nil.
func (c *collection[O, T]) replaceInList(old, now *T) {
	if old == nil {
		c.list = append(c.list, now)
	} else if at := slices.Index(c.list, old); now == nil {
		c.list = slices.Delete(c.list, at, at+1)
	} else {
		c.list[at] = now
	}
}

func nameOf(o metav1.Object) ingress.Name {
	return ingress.Name{Namespace: o.GetNamespace(), Name: o.GetName()}
}

func (c *collection[O, T]) put(name ingress.Name, item *T) {
	old := c.items[name]
	if reflect.DeepEqual(old, item) {
		return // the old one keeps its address, by which ingress.Tracker knows it
	}
	if item == nil {
		delete(c.items, name)
	} else {
		c.items[name] = item
	}
	if c.keepsList {
		c.replaceInList(old, item)
	}
	c.changed(name, old, item)
}

// follow starts the collection's watch. The session builds no table before it has been listed.
func (c *collection[O, T]) follow(s *session, name string, source apiclient.Source) {
	c.items = map[ingress.Name]*T{}
	s.unlisted[name] = true
	var fresh map[ingress.Name]*T
	replace := func() {
		s.update(func() {
			for name := range c.items {
				if fresh[name] == nil {
					c.put(name, nil)
				}
			}
			for name, item := range fresh {
				c.put(name, item)
			}
			delete(s.unlisted, name)
		})
		fresh = nil
	}
	r := &listwatch.Reflector{
		List: func(ctx context.Context, o metav1.ListOptions) (list runtime.Object, err error) {
			if list, fresh, err = c.readAll(ctx, source, o); c.optional && apierrors.IsNotFound(err) {
				replace()
			}
			return list, err
		},
		Watch:   source.Watch,
		Replace: func(string, []runtime.Object) error { replace(); return nil },
		Apply: func(kind watch.EventType, obj runtime.Object) error {
			o, ok := obj.(O)
			if !ok {
				return fmt.Errorf("the watch has sent a %T", obj)
			}
			var item *T
			if kind != watch.Deleted {
				item = c.reduce(o)
			}
			s.update(func() { c.put(nameOf(o), item) })
			return nil
		},
	}
	s.group.Go(name, func(ctx context.Context) { s.cfg.RunReflector(ctx, name, r) })
}

// readAll reads all pages. It returns the last one, for its revision.
func (c *collection[O, T]) readAll(
	ctx context.Context, source apiclient.Source, o metav1.ListOptions,
) (runtime.Object, map[ingress.Name]*T, error) {
	items := map[ingress.Name]*T{}
	for o.Limit = pageSize; ; {
		page, err := source.List(ctx, o)
		if err != nil {
			return nil, nil, err
		}
		err = meta.EachListItemWithAlloc(page, func(obj runtime.Object) error {
			if item := c.reduce(obj.(O)); item != nil {
				items[nameOf(obj.(O))] = item
			}
			return nil
		})
		if o.Continue = page.(metav1.ListInterface).GetContinue(); err != nil || o.Continue == "" {
			return page, items, err
		}
	}
}
