package controllers

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// namespaceBatch is how many objects of a namespace one command deletes.
const namespaceBatch = 20

// namespaceExtensions reaches the extension API servers.
type namespaceExtensions interface {
	// EmptyNamespace starts to delete their objects in a namespace, and describes what remains.
	// It does not block.
	EmptyNamespace(name string, uid types.UID) (waiting []string)
}

// extensionContent is what remains in extension API servers, by terminating namespace.
type extensionContent map[string][]string

// namespaceController returns the controller that empties terminating namespaces. extensions may be nil.
func namespaceController(c *Config, extensions namespaceExtensions) controller {
	return controller{
		name:    "namespace",
		period:  c.NamespacePeriod,
		kicks:   kicksNamespaces,
		affects: affectsNamespaces,
		sweeps:  []string{resNamespaces},
		gather:  func(_ context.Context, w *world) { gatherAwaited(w, extensions) },
		plan:    planNamespaces,
	}
}

// gatherAwaited has extensions empty the terminating namespaces whose pods are gone.
func gatherAwaited(w *world, extensions namespaceExtensions) {
	if extensions == nil {
		return
	}
	awaited := extensionContent{}
	for key := range w.keys(&plan{}, resNamespaces) {
		if ns := w.view.Get(key); ns != nil && ns.Deleting && w.view.Count(resPods, key.Name) == 0 {
			awaited[key.Name] = extensions.EmptyNamespace(key.Name, types.UID(ns.UID))
		}
	}
	w.gathered = awaited
}

// planNamespaces deletes everything in namespaces that are being deleted. When a
// namespace is empty it is removed. Nothing new can appear in it: objects can be
// created only in a namespace that is not being deleted.
func planNamespaces(w *world) (*plan, error) {
	p, awaited := &plan{}, gatheredAs[extensionContent](w)
	for ns := range each[*corev1.Namespace](w, p, resNamespaces) {
		if ns.DeletionTimestamp == nil && ns.Status.Phase != corev1.NamespaceTerminating {
			continue
		}
		left, err := w.emptyNamespace(p, ns)
		if left.awaited = awaited[ns.Name]; len(left.awaited) > 0 {
			p.again(time.Second)
		}
		switch {
		case err != nil:
			return nil, err
		case len(left.objects)+len(left.awaited) == 0:
			p.add(finalize(ns))
		case !left.deleted:
			p.add(w.reportRemains(ns, left))
		}
	}
	return p, w.err
}

func affectsNamespaces(i *impact) {
	if i.key.Resource == resNamespaces {
		i.add(i.key)
	} else if i.key.Namespace != "" && !i.live(i.key.Namespace) {
		i.add(fsm.Key{Resource: resNamespaces, Name: i.key.Namespace})
	}
}

// kicksNamespaces: a namespace has changed, or an object has gone that may have been
// the last one in its namespace.
func kicksNamespaces(e fsm.Event) bool {
	return e.Object.Key.Resource == resNamespaces || (e.Deleted && e.Object.Key.Namespace != "")
}

// remains is what a namespace still has: how many objects of which resource, and how many
// have which finalizer.
type remains struct {
	objects, finalizers map[string]int
	awaited             []string // in extension API servers
	deleted             bool     // this pass has deleted some of them
}

// runs says that objects of the kind are pods, or make or scale them.
func runs(kind *resource.Kind) bool {
	switch kind.GVK.Group {
	case "apps", "batch", "autoscaling":
		return true
	}
	return kind.GroupResource() == resPods || kind.GroupResource() == resReplicationControllers
}

// emptyNamespace deletes what is in a namespace; pods get time to stop. Until the last pod
// has gone, everything stays that pods may need to stop in order, or that guards them, such
// as Secrets and NetworkPolicies.
func (w *world) emptyNamespace(p *plan, ns *corev1.Namespace) (remains, error) {
	left := remains{objects: map[string]int{}, finalizers: map[string]int{}}
	for _, first := range []bool{true, false} {
		for _, kind := range w.decoder.Kinds(w.view).All() {
			if !kind.Namespaced || runs(kind) != first {
				continue
			}
			if err := w.emptyOfKind(p, ns, kind, &left); err != nil {
				return left, err
			}
		}
		if left.objects[resPods] > 0 {
			break
		}
	}
	return left, nil
}

func (w *world) emptyOfKind(p *plan, ns *corev1.Namespace, kind *resource.Kind, left *remains) error {
	c := (&change{}).same(ns)
	for stored := range w.view.List(kind.GroupResource(), ns.Name) {
		left.objects[kind.GroupResource()]++
		decoded, err := w.decoder.Decode(stored)
		if err != nil {
			return err
		}
		obj, ok := decoded.(object)
		if !ok {
			continue // no such kind: every one has metadata
		}
		if obj.GetDeletionTimestamp() != nil {
			for _, finalizer := range obj.GetFinalizers() {
				left.finalizers[finalizer]++
			}
			continue
		}
		left.deleted = true
		c.delete(obj, w.now)
		if len(c.ops) >= namespaceBatch {
			p.add(c)
			c = (&change{}).same(ns)
		}
	}
	p.add(c)
	return nil
}

// reportRemains says in the namespace's conditions what it waits for, in the words that
// users know from elsewhere.
func (w *world) reportRemains(ns *corev1.Namespace, left remains) *change {
	updated := ns.DeepCopy()
	set := func(kind corev1.NamespaceConditionType, status corev1.ConditionStatus, reason, message string) {
		setNamespaceCondition(updated, corev1.NamespaceCondition{Type: kind, Status: status, Reason: reason, Message: message}, w.stamp())
	}
	set(corev1.NamespaceDeletionContentFailure, corev1.ConditionFalse, "ContentDeleted", "All content successfully deleted, may be waiting on finalization")
	set(corev1.NamespaceContentRemaining, corev1.ConditionTrue, "SomeResourcesRemain",
		"Some resources are remaining: "+enumerate(left.objects, "%s has %d resource instances", left.awaited...))
	if len(left.finalizers) > 0 {
		set(corev1.NamespaceFinalizersRemaining, corev1.ConditionTrue, "SomeFinalizersRemain",
			"Some content in the namespace has finalizers remaining: "+enumerate(left.finalizers, "%s in %d resource instances"))
	} else {
		set(corev1.NamespaceFinalizersRemaining, corev1.ConditionFalse, "ContentHasNoFinalizers", "All content-preserving finalizers finished")
	}
	c := &change{}
	if !apiequality.Semantic.DeepEqual(ns, updated) {
		c.update(ns, updated)
	}
	return c
}

// enumerate prints each name with its number, then more.
func enumerate(numbers map[string]int, format string, more ...string) string {
	var parts []string
	for _, name := range slices.Sorted(maps.Keys(numbers)) {
		parts = append(parts, fmt.Sprintf(format, name, numbers[name]))
	}
	return strings.Join(append(parts, more...), ", ")
}

// setNamespaceCondition sets the condition. The transition time changes only with the status.
func setNamespaceCondition(ns *corev1.Namespace, wanted corev1.NamespaceCondition, at metav1.Time) {
	wanted.LastTransitionTime = at
	i := slices.IndexFunc(ns.Status.Conditions, func(c corev1.NamespaceCondition) bool { return c.Type == wanted.Type })
	if i < 0 {
		ns.Status.Conditions = append(ns.Status.Conditions, wanted)
		return
	}
	if c := ns.Status.Conditions[i]; c.Status == wanted.Status {
		wanted.LastTransitionTime = c.LastTransitionTime
	}
	ns.Status.Conditions[i] = wanted
}

// finalize removes an empty namespace, unless somebody else's finalizer is still there.
func finalize(ns *corev1.Namespace) *change {
	updated := ns.DeepCopy()
	updated.Spec.Finalizers = slices.DeleteFunc(updated.Spec.Finalizers, func(f corev1.FinalizerName) bool {
		return f == corev1.FinalizerKubernetes
	})
	if len(updated.Spec.Finalizers) == 0 && len(updated.Finalizers) == 0 {
		return (&change{}).remove(ns)
	}
	c := &change{}
	if !apiequality.Semantic.DeepEqual(ns, updated) {
		c.update(ns, updated)
	}
	return c
}
