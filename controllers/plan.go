package controllers

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"time"

	corev1 "k8s.io/api/core/v1"
	apiextensionsv1 "k8s.io/apiextensions-apiserver/pkg/apis/apiextensions/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/utils/ptr"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// object is what all typed objects have in common.
type object interface {
	runtime.Object
	metav1.Object
}

// plan is what a planner has decided. It consists of chains of commands. Chains do not
// depend on each other and may be proposed at the same time. The commands of one chain
// are proposed in order; if one is refused, the rest of its chain is dropped.
type plan struct {
	chains [][]fsm.Command
	// after, if positive, is the longest time until the next pass.
	after time.Duration
	// problems are errors about single objects. The plan covers all other objects.
	problems []error

	// outcomes tell the runner which keys to plan again, and when. current are the keys that
	// are being planned; none means everything.
	outcomes map[fsm.Key]*outcome
	current  []fsm.Key

	// drafts are the changes behind the chains. The admitter makes the final chains from them.
	drafts []draft
}

// draft is a chain before admission, and the keys that it is for.
type draft struct {
	keys    []fsm.Key
	changes []*change
	// reviewed: it has passed the chain, but for the quotas.
	reviewed bool
}

// outcome is what a plan says about one key. A key that needs nothing has none.
type outcome struct {
	busy     bool // it has commands
	blocked  bool // it waits for something, and an event says for what
	after    time.Duration
	problems []error
}

// begin says which keys the following additions are for.
func (p *plan) begin(keys ...fsm.Key) { p.current = append(p.current[:0], keys...) }

// record changes the outcomes of the current keys.
func (p *plan) record(change func(*outcome)) {
	if len(p.current) == 0 {
		p.begin(everything)
	}
	if p.outcomes == nil {
		p.outcomes = map[fsm.Key]*outcome{}
	}
	for _, key := range p.current {
		if p.outcomes[key] == nil {
			p.outcomes[key] = &outcome{}
		}
		change(p.outcomes[key])
	}
}

// add appends a chain of the changes that are not empty. If a change has an error, that
// becomes a problem, and the chain ends before this change.
func (p *plan) add(changes ...*change) {
	var chain []fsm.Command
	var d draft
	for _, c := range changes {
		if c.blocked {
			p.record(func(o *outcome) { o.blocked = true })
		}
		if c.err != nil {
			p.problem(c.err)
			break
		}
		if len(c.ops) > 0 {
			p.record(func(o *outcome) { o.busy = true })
			chain = append(chain, fsm.Command{Pre: c.pre, Ops: c.ops}) // the runner sets the term
		}
		if len(c.ops) > 0 || len(c.created) > 0 {
			d.changes = append(d.changes, c)
		}
	}
	if len(chain) > 0 {
		p.chains = append(p.chains, chain)
	}
	if len(d.changes) > 0 {
		d.keys = slices.Clone(p.current)
		p.drafts = append(p.drafts, d)
	}
}

// replace takes the outcomes of some keys from a later plan.
func (p *plan) replace(keys []fsm.Key, later *plan) {
	for _, key := range keys {
		delete(p.outcomes, key)
	}
	for key, o := range later.outcomes {
		p.begin(key)
		p.record(func(own *outcome) { *own = *o })
	}
	p.after, p.problems = sooner(p.after, later.after), append(p.problems, later.problems...)
}

// problem notes an error about one object, to be logged.
func (p *plan) problem(err error) {
	p.problems = append(p.problems, err)
	p.record(func(o *outcome) { o.problems = append(o.problems, err) })
}

// errNoRoom is a problem of the whole cluster, not of one object.
var errNoRoom = errors.New("storage quota exceeded (--max-state-bytes): controllers cannot create some objects")

// fit takes out of the plan what would make new objects in a state of more than limit
// bytes; 0 is no limit. All else goes on, removals first of all.
func (p *plan) fit(v *fsm.View, limit int64) {
	if limit == 0 {
		return
	}
	room, full := limit-v.Size(), false
	kept := p.chains[:0]
	for _, chain := range p.chains {
		for i := range chain {
			growth := v.Growth(chain[i].Ops)
			if growth > room && chain[i].Ops[0].Verb == fsm.Create {
				chain, full = chain[:i], true // what follows stands on it
				break
			}
			room -= growth
		}
		if len(chain) > 0 {
			kept = append(kept, chain)
		}
	}
	p.chains = kept
	if full {
		p.begin(slices.Collect(maps.Keys(p.outcomes))...)
		p.problem(errNoRoom)
	}
}

// again asks for another pass over the current keys within d.
func (p *plan) again(d time.Duration) {
	d = max(d, time.Millisecond)
	p.after = sooner(p.after, d)
	p.record(func(o *outcome) { o.after = sooner(o.after, d) })
}

// sooner returns the shorter of two waits, of which 0 is none.
func sooner(a, b time.Duration) time.Duration { return min(cmp.Or(a, b), cmp.Or(b, a)) }

// commands lists what is planned, chain by chain.
func (p *plan) commands() []fsm.Command {
	var all []fsm.Command
	for _, chain := range p.chains {
		all = append(all, chain...)
	}
	return all
}

// change collects the operations and preconditions of one command. An error is kept
// until the change is added to a plan.
type change struct {
	pre []fsm.Precondition
	ops []fsm.Op
	err error
	// blocked: the change tells why an object has to wait; see world.remind.
	blocked bool
	// created are the new objects that admission judges: all but events.
	created []creation
}

// creation is a new object of a change.
type creation struct {
	obj object
	op  int // its index in the change; -1 if it is only tried out
	// selector, if set, must still match after admission, or the owner would not count the object.
	selector labels.Selector
	denied   error // by its review
}

func (c *change) fail(err error) {
	if c.err == nil {
		c.err = err
	}
}

// same demands that the object still has the version that was read.
func (c *change) same(obj object) *change { return c.require(obj, false) }

// live demands that the object still has the version that was read, and is not being
// deleted.
func (c *change) live(obj object) *change { return c.require(obj, true) }

func (c *change) require(obj object, live bool) *change {
	revision, err := strconv.ParseUint(obj.GetResourceVersion(), 10, 64)
	if err != nil {
		c.fail(fmt.Errorf("revision of %s: %w", obj.GetName(), err))
		return c
	}
	c.pre = append(c.pre, fsm.Precondition{Key: keyOf(obj), UID: string(obj.GetUID()), Revision: revision, Live: live})
	return c
}

// exists demands that the object still exists, with the same UID, and is not being
// deleted. It may have changed otherwise.
func (c *change) exists(obj object) *change {
	c.pre = append(c.pre, fsm.Precondition{Key: keyOf(obj), UID: string(obj.GetUID()), Live: true})
	return c
}

// absent demands that there is no such object.
func (c *change) absent(key fsm.Key) *change {
	c.pre = append(c.pre, fsm.Precondition{Key: key, Absent: true})
	return c
}

// namespace demands that the namespace exists and is not being deleted.
func (c *change) namespace(name string) *change {
	pre := fsm.Precondition{Key: fsm.Key{Resource: resNamespaces, Name: name}, Live: true}
	if !slices.Contains(c.pre, pre) {
		c.pre = append(c.pre, pre)
	}
	return c
}

// create adds the creation of an object.
func (c *change) create(obj object) *change {
	op, err := resource.CreateOp(obj)
	if err != nil {
		c.fail(err)
	}
	if op.Key.Resource != resEvents {
		c.created = append(c.created, creation{obj: obj, op: len(c.ops)})
	}
	return c.op(op)
}

// createPod is create for a pod from world.draftPod. It is encoded only once, after admission.
func (c *change) createPod(pod *corev1.Pod, selector labels.Selector) *change {
	c.created = append(c.created, creation{obj: pod, op: len(c.ops), selector: selector})
	return c.op(fsm.Op{Verb: fsm.Create, Key: keyOf(pod), UID: string(pod.UID)})
}

// dryRunCreate submits an object to admission, and creates nothing.
func (c *change) dryRunCreate(obj object) *change {
	c.created = append(c.created, creation{obj: obj, op: -1})
	return c
}

// update replaces old by obj, if old still has the version that was read.
func (c *change) update(old, obj object) *change {
	if err := takeOwnership(old, obj); err != nil {
		c.fail(err)
	}
	op, err := resource.UpdateOp(obj)
	if err != nil {
		c.fail(err)
	}
	return c.same(old).op(op)
}

// remove removes an object, if it still has the version that was read.
func (c *change) remove(obj object) *change {
	return c.same(obj).op(fsm.Op{Verb: fsm.Delete, Key: keyOf(obj), UID: string(obj.GetUID())})
}

func (c *change) op(op fsm.Op) *change {
	c.ops = append(c.ops, op)
	return c
}

// delete deletes an object as a client would. A pod that runs gets time to stop, an
// object with finalizers gets a deletion time, and all others are removed at once. If
// the object is being deleted already, delete adds nothing.
func (c *change) delete(obj object, now time.Time) *change {
	grace := int64(0)
	if k := resource.ForObject(obj); k != nil && k.GracePeriod != nil {
		grace = k.GracePeriod(obj, nil)
	}
	_, isCRD := obj.(*apiextensionsv1.CustomResourceDefinition) // SetDeleted gives it a finalizer
	if grace == 0 && len(obj.GetFinalizers()) == 0 && !isCRD && !awaitsContent(obj) {
		return c.remove(obj)
	}
	copied := obj.DeepCopyObject().(object)
	if obj.GetDeletionTimestamp() != nil || !resource.SetDeleted(copied, now, grace) {
		return c
	}
	return c.update(obj, copied)
}

// awaitsContent reports whether obj is a namespace that has not been emptied yet.
func awaitsContent(obj object) bool {
	ns, ok := obj.(*corev1.Namespace)
	return ok && len(ns.Spec.Finalizers) > 0
}

// dropFinalizer removes a finalizer from an object. If the object is being deleted and this
// was the last one, the object itself is removed, unless it is a pod that an agent still
// has to stop, or a namespace with content.
func (c *change) dropFinalizer(obj object, name string) *change {
	updated := obj.DeepCopyObject().(object)
	updated.SetFinalizers(slices.DeleteFunc(updated.GetFinalizers(), func(f string) bool { return f == name }))
	if obj.GetDeletionTimestamp() != nil && len(updated.GetFinalizers()) == 0 && ptr.Deref(obj.GetDeletionGracePeriodSeconds(), 0) == 0 && !awaitsContent(obj) {
		return c.remove(obj)
	}
	return c.update(obj, updated)
}

// keyOf returns the key of an object of a known kind.
func keyOf(obj object) fsm.Key {
	k := resource.ForObject(obj)
	if k == nil {
		return fsm.Key{} // the store refuses it as malformed; CreateOp and UpdateOp report the error before that
	}
	return k.Key(obj.GetNamespace(), obj.GetName())
}

// sameBytes reports whether two values would be stored alike. It is many times faster than a
// comparison by reflection, but tells equal quantities apart that are written differently.
func sameBytes[T interface {
	DeepCopy() T
	Marshal() ([]byte, error)
}](a, b T) bool {
	first, errFirst := a.DeepCopy().Marshal() // Marshal caches text in quantities, and the values may be shared
	second, errSecond := b.DeepCopy().Marshal()
	return errFirst == nil && errSecond == nil && bytes.Equal(first, second)
}
