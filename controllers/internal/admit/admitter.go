// Package admit takes the writes of a controller through admission: the built-in steps and quotas
// during the pass (Admitter), and webhooks and policies in the background (Reviews).
package admit

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strings"

	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/admission/builtin"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

const eventSource = "admission"

// maxReplans is how often one pass plans a key again after a denial.
const maxReplans = 3

// replannedKinds are those whose planners call plan.World.Denied. For others, the admitter reports a denial.
var replannedKinds = []string{res.Pods, res.Claims, res.Jobs, res.ReplicaSets}

// Admitter takes the plan of one pass through the admission chain. If an object is denied, its
// key is planned again in the same world, where the planner finds the denial and does without the
// object: so a Job still counts its finished pods.
type Admitter struct {
	ctx     context.Context
	chain   Chain
	w       *plan.World
	exempt  bool
	reviews *Reviews

	// Batches are the quota batches among the admitted chains.
	Batches QuotaBatches

	out      *plan.Plan
	batches  map[string]QuotaBatch // by namespace
	replan   []fsm.Key
	reported fsm.Key
}

// New returns the admitter of one pass. With exempt, Admitter.Plan admits everything.
func New(ctx context.Context, chain Chain, w *plan.World, reviews *Reviews, exempt bool) *Admitter {
	return &Admitter{ctx: ctx, chain: chain, w: w, exempt: exempt, reviews: reviews}
}

// Plan returns what the planner decides, as far as it is admitted.
func (a *Admitter) Plan(planner plan.Func) (*plan.Plan, error) {
	p, err := planner(a.w)
	if err != nil || a.exempt {
		return p, err
	}
	return p, a.Admit(p, planner)
}

// Admit replaces the chains of a plan by its admitted drafts.
func (a *Admitter) Admit(p *plan.Plan, planner plan.Func) error {
	a.out = p
	drafts := p.Drafts
	p.Chains, p.Drafts = nil, nil
	a.admitAll(drafts)
	for round := 0; len(a.replan) > 0; round++ {
		slices.SortFunc(a.replan, fsm.Key.Compare)
		again := *a.w
		again.ReadBytes = 0 // the first plan has let go of what it read
		again.Scope, again.Partial, a.replan = slices.Compact(a.replan), true, nil
		if round == maxReplans {
			p.Begin(again.Scope...)
			p.RequeueAfter(plan.ConflictWait)
			break
		}
		more, err := planner(&again)
		if err != nil {
			return err
		}
		p.Replace(again.Scope, more)
		a.admitAll(more.Drafts)
	}
	for _, namespace := range slices.Sorted(maps.Keys(a.batches)) {
		if err := a.addBatch(a.batches[namespace]); err != nil {
			return err
		}
	}
	return nil
}

// admitAll admits drafts, those of one key together.
func (a *Admitter) admitAll(drafts []plan.Draft) {
	for len(drafts) > 0 {
		n := 1
		for n < len(drafts) && drafts[n].Keys[0] == drafts[0].Keys[0] {
			n++
		}
		a.admitKey(drafts[:n])
		drafts = drafts[n:]
	}
}

// admitKey adds the drafts of a key to the plan, or none of them if the key must be planned again.
func (a *Admitter) admitKey(drafts []plan.Draft) {
	namespace := drafts[0].Keys[0].Namespace
	chains, replans := len(a.out.Chains), len(a.replan)
	batch := a.batches[namespace]
	drafts, reviews := a.splitForReview(drafts)
	for _, d := range drafts {
		a.out.Begin(d.Keys...)
		a.admitDraft(d)
	}
	if len(a.replan) > replans {
		if a.out.Chains = a.out.Chains[:chains]; a.batches != nil {
			a.batches[namespace] = batch
		}
		return
	}
	for _, review := range reviews {
		if !a.reviews.fits(review) {
			a.out.Begin(review.drafts[0].Keys...)
			a.out.RequeueAfter(reviewRetry)
			continue
		}
		a.reviews.start(a.ctx, a.chain.Reviewer, review)
	}
}

// admitDraft adds a draft up to its first denial: as a chain, or, if it takes from a quota, as a
// member of the namespace's batch.
func (a *Admitter) admitDraft(d plan.Draft) {
	m := batchMember{commands: make([]fsm.Command, 0, len(d.Changes))}
	var batch QuotaBatch
	for _, c := range d.Changes {
		next, charged := batch, m.charged
		if !a.admitChange(d, c, &next, &charged) {
			break
		}
		if len(c.Ops) == 0 {
			continue
		}
		grown := batchMember{commands: append(m.commands, fsm.Command{Pre: c.Pre, Ops: c.Ops}), charged: charged}
		if len(charged) == 0 || !a.nearlyFull() && next.accepts(grown) {
			m, batch = grown, next
			continue
		}
		a.out.RequeueAfter(plan.MinWait)
		if len(m.charged) == 0 && len(next.members) == 0 { // no batch would take it
			var err error
			last := &grown.commands[len(m.commands)]
			if last.Pre, last.Ops, err = next.quota.Append(last.Pre, last.Ops); err != nil {
				a.out.AddProblem(err)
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
		a.out.Chains = append(a.out.Chains, m.commands)
	}
}

// nearlyFull reports whether the state is near the storage quota. Then owners share no command, so
// that the runner can apply that quota to each.
func (a *Admitter) nearlyFull() bool {
	limit := a.w.Config.CurrentQuota()
	return limit > 0 && limit-a.w.View.Size() < 2*quotaBatchBytes
}

// admitChange admits the new objects of a change and charges them to the batch. It reports false
// after a denial.
func (a *Admitter) admitChange(d plan.Draft, c *plan.Change, batch *QuotaBatch, charged *[]plan.Object) bool {
	for i, made := range c.Created {
		kind := resource.ForObject(made.Object)
		err := made.Denied
		if !d.Reviewed {
			err = a.admitObject(c, made, kind)
		}
		if err == nil && kind.Namespaced && made.Op >= 0 {
			if i == 0 || batch.namespace == "" {
				err = a.fork(batch, made.Object.GetNamespace())
			}
			if err == nil {
				err = batch.charge(kind, made.Object, charged)
			}
		}
		if err != nil {
			a.deny(d, made.Object, err)
			return false
		}
	}
	return true
}

// fork makes batch a copy whose charges can be dropped. An empty one becomes the namespace's.
func (a *Admitter) fork(batch *QuotaBatch, namespace string) error {
	if batch.namespace == "" {
		*batch = a.batches[namespace]
	}
	if batch.namespace == "" {
		quota, err := a.chain.Steps.Quota(a.w.View, a.w.Index, namespace, a.w.Now)
		if err != nil {
			return err
		}
		if *batch = (QuotaBatch{namespace: namespace, quota: quota}); a.batches == nil {
			a.batches = map[string]QuotaBatch{}
		}
		a.batches[namespace] = *batch
	}
	batch.quota = batch.quota.Clone()
	return nil
}

// admitObject runs the built-in steps, and encodes the kinds that they change.
func (a *Admitter) admitObject(c *plan.Change, made plan.Creation, kind *resource.Kind) error {
	r := builtin.Request{View: a.w.View, Operation: builtin.Create, Kind: kind, Namespace: made.Object.GetNamespace(), Name: made.Object.GetName(),
		Object: made.Object, Controller: true}
	err := a.chain.Steps.Admit(&r)
	if err != nil || made.Op < 0 {
		return err
	}
	switch made.Object.(type) {
	case *corev1.Pod, *corev1.PersistentVolumeClaim:
		kind.PrepareForCreate(made.Object)
		c.Ops[made.Op], err = resource.CreateOp(made.Object)
	}
	return err
}

// deny records why an object is not created, and has its planner or an event say so.
func (a *Admitter) deny(d plan.Draft, obj plan.Object, err error) {
	if !slices.Contains(replannedKinds, plan.KeyOf(obj).Resource) || a.w.Denied(obj) != nil {
		a.reportDenial(d, plan.FailedCreate(eventSource, err))
		return
	}
	key := plan.KeyOf(obj)
	if pod, ok := obj.(*corev1.Pod); ok {
		// The names of pods change with their owner's version, and the text goes into its status.
		if _, ordinal := pod.Labels[appsv1.StatefulSetPodNameLabel]; pod.GenerateName != "" && !ordinal {
			text := strings.ReplaceAll(err.Error(), pod.Name, pod.GenerateName)
			err = wire.WithCause(errors.New(text), wire.CauseOf(err))
		}
		if startsWith(d, pod) {
			key = plan.SiblingsKey(pod)
		}
	}
	a.w.Deny(key, err)
	a.replan = append(a.replan, d.Keys...)
}

// reportDenial records a denial in an event about the object that was planned.
func (a *Admitter) reportDenial(d plan.Draft, event plan.Event) {
	if a.reported == d.Keys[0] && a.reported != plan.Everything { // a second event of that name would conflict
		return
	}
	a.reported = d.Keys[0]
	a.out.Record(func(o *plan.Outcome) { o.Blocked, o.HasCommands = true, false })
	var about plan.Object
	if stored := a.w.View.Get(d.Keys[0]); stored != nil && stored.Key.Resource != fsm.ReservationResource {
		about, _ = plan.Decode[plan.Object](a.w, stored)
	}
	if about == nil {
		a.out.AddProblem(errors.New(event.Message))
		return
	}
	a.out.Add(a.w.WarnBlocked(about, event))
}

// startsWith reports whether the pod is the first that the draft makes for its owner.
func startsWith(d plan.Draft, pod *corev1.Pod) bool {
	for _, c := range d.Changes {
		for _, made := range c.Created {
			if other, ok := made.Object.(*corev1.Pod); ok && plan.SiblingsKey(other) == plan.SiblingsKey(pod) {
				return other == pod
			}
		}
	}
	return false
}
