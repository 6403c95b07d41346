package controllers

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/admission"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// maxReplans is how often one pass plans a key again after a denial.
const maxReplans = 3

// askedKinds are those whose planners call world.denied. For others, the admitter reports a denial.
var askedKinds = []string{resPods, resClaims, resJobs, resReplicaSets}

// admitter takes the plan of one pass through the admission chain. If an object is denied, its
// key is planned again in the same world, where the planner finds the denial and does without the
// object: so a Job still counts its finished pods.
type admitter struct {
	ctx     context.Context
	chain   *admission.Chain
	w       *world
	exempt  bool
	reviews *reviews

	// charged are the quota batches among the admitted chains.
	charged quotaBatches

	out      *plan
	batches  map[string]quotaBatch // by namespace
	replan   []fsm.Key
	reported fsm.Key
}

// newAdmitter returns the admitter of one pass. With exempt, its plan method admits everything.
func newAdmitter(ctx context.Context, chain *admission.Chain, w *world, reviews *reviews, exempt bool) *admitter {
	return &admitter{ctx: ctx, chain: chain, w: w, exempt: exempt, reviews: reviews}
}

// plan returns what the planner decides, as far as it is admitted.
func (a *admitter) plan(planner plannerFunc) (*plan, error) {
	p, err := planner(a.w)
	if err != nil || a.exempt {
		return p, err
	}
	return p, a.admit(p, planner)
}

// admit makes the chains of a plan from its drafts.
func (a *admitter) admit(p *plan, planner plannerFunc) error {
	a.out = p
	drafts := p.drafts
	p.chains, p.drafts = nil, nil
	a.admitAll(drafts)
	for round := 0; len(a.replan) > 0; round++ {
		slices.SortFunc(a.replan, fsm.Key.Compare)
		again := *a.w
		again.scope, again.partial, a.replan = slices.Compact(a.replan), true, nil
		if round == maxReplans {
			p.begin(again.scope...)
			p.again(conflictWait)
			break
		}
		more, err := planner(&again)
		if err != nil {
			return err
		}
		p.replace(again.scope, more)
		a.admitAll(more.drafts)
	}
	for _, namespace := range slices.Sorted(maps.Keys(a.batches)) {
		if err := a.addBatch(a.batches[namespace]); err != nil {
			return err
		}
	}
	return nil
}

// admitAll admits drafts, those of one key together.
func (a *admitter) admitAll(drafts []draft) {
	for len(drafts) > 0 {
		n := 1
		for n < len(drafts) && drafts[n].keys[0] == drafts[0].keys[0] {
			n++
		}
		a.admitKey(drafts[:n])
		drafts = drafts[n:]
	}
}

// admitKey adds the drafts of a key to the plan, or none of them if the key must be planned again.
func (a *admitter) admitKey(drafts []draft) {
	namespace := drafts[0].keys[0].Namespace
	chains, replans := len(a.out.chains), len(a.replan)
	batch := a.batches[namespace]
	drafts, review := a.divert(drafts)
	for _, d := range drafts {
		a.out.begin(d.keys...)
		a.admitDraft(d)
	}
	if len(a.replan) > replans {
		if a.out.chains = a.out.chains[:chains]; a.batches != nil {
			a.batches[namespace] = batch
		}
	} else if review != nil {
		a.reviews.start(a.ctx, a.chain, review)
	}
}

// admitDraft adds a draft up to its first denial: as a chain, or, if it takes from a quota, as a
// member of the namespace's batch.
func (a *admitter) admitDraft(d draft) {
	m := member{commands: make([]fsm.Command, 0, len(d.changes))}
	var batch quotaBatch
	for _, c := range d.changes {
		next, charged := batch, m.charged
		if !a.admitChange(d, c, &next, &charged) {
			break
		}
		if len(c.ops) == 0 {
			continue
		}
		grown := member{commands: append(m.commands, fsm.Command{Pre: c.pre, Ops: c.ops}), charged: charged}
		if len(charged) == 0 || !a.nearlyFull() && next.takes(grown) {
			m, batch = grown, next
			continue
		}
		if a.out.again(minWait); len(m.charged) == 0 && len(next.members) == 0 { // no batch would take it
			var err error
			last := &grown.commands[len(m.commands)]
			if last.Pre, last.Ops, err = next.quota.Append(last.Pre, last.Ops); err != nil {
				a.out.problem(err)
				break
			}
			m.commands = grown.commands
		}
		break
	}
	if len(m.charged) > 0 {
		batch.members = append(batch.members, m)
		a.batches[batch.namespace] = batch
	} else if len(m.commands) > 0 {
		a.out.chains = append(a.out.chains, m.commands)
	}
}

// nearlyFull: owners share no command, so that plan.fit can judge each.
func (a *admitter) nearlyFull() bool {
	limit := maxStateBytes(a.w.config)
	return limit > 0 && limit-a.w.view.Size() < 2*quotaBatchBytes
}

// admitChange admits the new objects of a change and charges them to the batch. It reports false
// after a denial.
func (a *admitter) admitChange(d draft, c *change, batch *quotaBatch, charged *[]object) bool {
	for i, made := range c.created {
		kind := resource.ForObject(made.obj)
		err := made.denied
		if !d.reviewed {
			err = a.admitObject(c, made, kind)
		}
		if err == nil && kind.Namespaced && made.op >= 0 {
			if i == 0 || batch.namespace == "" {
				err = a.fork(batch, made.obj.GetNamespace())
			}
			if err == nil {
				err = batch.charge(kind, made.obj, charged)
			}
		}
		if err != nil {
			a.deny(d, made.obj, err)
			return false
		}
	}
	return true
}

// fork makes batch a copy whose charges can be dropped. An empty one becomes the namespace's.
func (a *admitter) fork(batch *quotaBatch, namespace string) error {
	if batch.namespace == "" {
		*batch = a.batches[namespace]
	}
	if batch.namespace == "" {
		quota, err := a.chain.Quota(a.w.view, a.w.index, namespace, a.w.now)
		if err != nil {
			return err
		}
		if *batch = (quotaBatch{namespace: namespace, quota: quota}); a.batches == nil {
			a.batches = map[string]quotaBatch{}
		}
		a.batches[namespace] = *batch
	}
	batch.quota = batch.quota.Clone()
	return nil
}

// admitObject runs the built-in steps, and encodes the kinds that they change.
func (a *admitter) admitObject(c *change, made creation, kind *resource.Kind) error {
	r := admission.Request{View: a.w.view, Operation: admission.Create, Kind: kind, Namespace: made.obj.GetNamespace(), Name: made.obj.GetName(),
		Object: made.obj, Controller: true, BuiltinOnly: true, Rand: a.w.rand}
	err := a.chain.Mutate(a.ctx, &r)
	if err == nil {
		err = a.chain.Validate(a.ctx, &r)
	}
	if err != nil || made.op < 0 {
		return err
	}
	switch made.obj.(type) {
	case *corev1.Pod, *corev1.PersistentVolumeClaim:
		kind.PrepareForCreate(made.obj)
		c.ops[made.op], err = resource.CreateOp(made.obj)
	}
	return err
}

// deny records why an object is not created, and has its planner or an event say so.
func (a *admitter) deny(d draft, obj object, err error) {
	if !slices.Contains(askedKinds, keyOf(obj).Resource) || a.w.denied(obj) != nil {
		a.report(d, "FailedCreate", "Error creating: "+err.Error())
		return
	}
	key := keyOf(obj)
	if pod, ok := obj.(*corev1.Pod); ok {
		// The names of pods change with their owner's version, and the text goes into its status.
		if _, ordinal := pod.Labels[appsv1.StatefulSetPodNameLabel]; pod.GenerateName != "" && !ordinal {
			err = errors.New(strings.ReplaceAll(err.Error(), pod.Name, pod.GenerateName))
		}
		if d.startsWith(pod) {
			key = siblings(pod)
		}
	}
	a.w.deny(key, err)
	a.replan = append(a.replan, d.keys...)
}

// report tells of a denial in an event about the object that was planned.
func (a *admitter) report(d draft, reason, message string) {
	if a.reported == d.keys[0] && a.reported != everything { // a second event of that name would conflict
		return
	}
	a.reported = d.keys[0]
	a.out.record(func(o *outcome) { o.blocked, o.busy = true, false })
	var about object
	if stored := a.w.view.Get(d.keys[0]); stored != nil && stored.Key.Resource != fsm.ReservationResource {
		about, _ = decode[object](a.w, stored)
	}
	if about == nil {
		a.out.problem(errors.New(message))
		return
	}
	a.out.add(a.w.trouble(about, report{source: "admission", reason: reason, message: message}))
}

// startsWith reports whether the pod is the first that the draft makes for its owner.
func (d draft) startsWith(pod *corev1.Pod) bool {
	for _, c := range d.changes {
		for _, made := range c.created {
			if other, ok := made.obj.(*corev1.Pod); ok && siblings(other) == siblings(pod) {
				return other == pod
			}
		}
	}
	return false
}

// siblings is a key that stands for all new pods of the pod's controller.
func siblings(pod *corev1.Pod) fsm.Key {
	key := keyOf(pod)
	if ref := controllerOf(pod); ref != nil {
		key.Name = "owner/" + string(ref.UID)
	}
	return key
}

// denial is an error of admission: the owner has to wait, and nothing is wrong with the controller.
type denial struct{ error }

func isDenial(err error) bool { return errors.As(err, &denial{}) }

// deny records that admission has rejected the write of a key.
func (w *world) deny(key fsm.Key, err error) {
	if w.denials == nil {
		w.denials = map[fsm.Key]error{}
	}
	w.denials[key] = denial{err}
}

// denied returns why admission has refused this new object in an earlier plan, or nil.
func (w *world) denied(obj object) error {
	if len(w.denials) == 0 {
		return nil
	}
	if pod, ok := obj.(*corev1.Pod); ok && w.denials[siblings(pod)] != nil {
		return w.denials[siblings(pod)]
	}
	return w.denials[keyOf(obj)]
}
