package controllers

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/admission"
	"github.com/shepherd-project/shepherd/fsm"
)

// maxReviewWrites is the number of writes after which a review takes no more changes: one
// command's worth of pods.
const maxReviewWrites = 50

// reviews runs webhooks and policies for a controller, beside its loop: a slow one delays only
// the keys whose writes it matches. A draft leaves the pass that planned it, and comes back with
// verdicts to be charged and proposed. Its preconditions cover the time in between. Only the
// loop's goroutine uses the fields.
type reviews struct {
	controller string
	running    map[fsm.Key]*review
	// denials are remembered for a period, so that a webhook is not asked in every pass.
	denials map[fsm.Key]lastingDenial
	wake    chan struct{}
	workers sync.WaitGroup
}

type lastingDenial struct {
	err   error
	until time.Duration
}

// review is the drafts of one key. Its workers own their operations until done is set.
type review struct {
	drafts     []draft
	writes     []*reviewedWrite
	extensions *admission.Extensions
	cancel     context.CancelFunc
	done       atomic.Bool
	// more: the key was planned again meanwhile. truncated: it had more writes than one review takes.
	more, truncated bool
}

func newReviews(controller string) *reviews {
	return &reviews{controller: controller, running: map[fsm.Key]*review{}, denials: map[fsm.Key]lastingDenial{}, wake: make(chan struct{}, 1)}
}

// divert returns the drafts of a key that need no review, and the review of the others, or nil.
func (a *admitter) divert(drafts []draft) (rest []draft, next *review) {
	extensions := a.chain.Extensions()
	if extensions == nil && len(a.w.denials) == 0 {
		return drafts, nil
	}
	next = &review{extensions: extensions}
	for _, d := range drafts {
		if d = a.withoutDenied(d); d.reviewed || !slices.ContainsFunc(d.changes, func(c *change) bool { return a.covered(extensions, c) }) {
			rest = append(rest, d)
		} else if running := a.reviews.running[d.keys[0]]; running != nil {
			running.more = true
		} else {
			next.add(a, d)
		}
	}
	if len(next.drafts) == 0 {
		return rest, nil
	}
	return rest, next
}

// add takes the changes of a draft until the review has a batch of writes.
func (rv *review) add(a *admitter, d draft) {
	n := 0
	for ; n < len(d.changes) && len(rv.writes) < maxReviewWrites; n++ {
		rv.writes = slices.AppendSeq(rv.writes, a.writes(rv.extensions, d.changes[n]))
	}
	if rv.truncated = rv.truncated || n < len(d.changes); n > 0 {
		rv.drafts = append(rv.drafts, draft{keys: d.keys, changes: d.changes[:n], reviewed: true})
	}
}

// withoutDenied ends a draft at its first denied update or deletion, and reports that. Of a change
// that only deletes dependents, the other deletions go ahead.
func (a *admitter) withoutDenied(d draft) draft {
	denied := func(op fsm.Op) bool { return op.Verb != fsm.Create && a.w.denials[op.Key] != nil }
	for i, c := range d.changes {
		at := slices.IndexFunc(c.ops, denied)
		if at < 0 {
			continue
		}
		op := c.ops[at]
		if a.out.begin(d.keys...); a.deletes(op) {
			a.report(d, "FailedDelete", "Error deleting "+op.Key.String()+": "+a.w.denials[op.Key].Error())
		} else {
			a.report(d, "FailedUpdate", "Error updating "+op.Key.String()+": "+a.w.denials[op.Key].Error())
		}
		if !slices.ContainsFunc(c.ops, func(op fsm.Op) bool { return !a.deletes(op) || op.Key == d.keys[0] }) {
			c.ops, i = slices.DeleteFunc(c.ops, denied), i+1
		}
		d.changes = d.changes[:i]
		break
	}
	return d
}

// start asks about the first new object before the others: pods of the same owner share its denial.
func (rs *reviews) start(ctx context.Context, chain *admission.Chain, rv *review) {
	ctx, rv.cancel = context.WithCancel(ctx)
	rs.running[rv.drafts[0].keys[0]] = rv
	rs.workers.Go(func() {
		var calls sync.WaitGroup
		var first *reviewedWrite
		for _, w := range rv.writes {
			switch {
			case w.made != nil && first == nil:
				first = w
				w.review(ctx, chain)
			case w.made != nil && first.err != nil && areSiblings(w.made.obj, first.made.obj):
				w.err = first.err
			default:
				calls.Go(func() { w.review(ctx, chain) })
			}
		}
		calls.Wait()
		rv.done.Store(true)
		select {
		case rs.wake <- struct{}{}:
		default:
		}
	})
}

func areSiblings(a, b object) bool {
	first, _ := a.(*corev1.Pod)
	second, _ := b.(*corev1.Pod)
	return first != nil && second != nil && siblings(first) == siblings(second)
}

// remembered returns the denials that have not expired.
func (rs *reviews) remembered(now time.Duration) map[fsm.Key]error {
	maps.DeleteFunc(rs.denials, func(_ fsm.Key, d lastingDenial) bool { return d.until <= now })
	all := make(map[fsm.Key]error, len(rs.denials))
	for key, d := range rs.denials {
		all[key] = d.err
	}
	return all
}

// remember caches the denials that are new, until a deadline.
func (rs *reviews) remember(denials map[fsm.Key]error, until time.Duration) {
	for key, err := range denials {
		if _, known := rs.denials[key]; !known {
			rs.denials[key] = lastingDenial{err, until}
		}
	}
}

// forget drops the cached denials of the matching keys.
func (rs *reviews) forget(matches func(fsm.Key) bool) {
	maps.DeleteFunc(rs.denials, func(key fsm.Key, _ lastingDenial) bool { return matches(key) })
}

// inFlight reports whether a review has started and has not been collected.
func (rs *reviews) inFlight() bool { return len(rs.running) > 0 }

func (r *runner) admitter(ctx context.Context, w *world) *admitter {
	w.denials = r.reviews.remembered(r.uptime())
	return newAdmitter(ctx, r.g.Admission, w, r.reviews, r.exempt)
}

// finishReviews proposes the writes whose reviews are done, and queues the keys that need more.
func (r *runner) finishReviews(ctx context.Context, out *reconcileResult) error {
	if !r.reviews.inFlight() {
		return nil
	}
	w, start := r.current(), r.uptime()
	r.g.readTime(w)
	a, p := r.admitter(ctx, w), &plan{}
	changes, denials := out.changes, len(w.denials)
	keys, truncated := a.collectReviews(p, func(key fsm.Key, replan bool) {
		r.queue.AddAt(key, start+r.period) // in case of an error
		if replan {
			r.queue.Add(key)
		}
	})
	if err := a.admit(p, r.plan); err != nil {
		return err
	}
	r.reviews.remember(w.denials, start+r.period)
	err := r.commit(ctx, w, keys, p, a.charged, start, out)
	if out.changes > changes || len(w.denials) > denials { // else the next batch would be the same one
		for _, key := range truncated {
			r.queue.Add(key)
		}
	}
	return err
}

// collectReviews moves the drafts of finished reviews into a plan. It returns their keys, and
// those of them that had more writes than one review takes. It cancels the reviews that a change of the
// configuration or of their inputs has outdated. ended is called for each review of either kind.
func (a *admitter) collectReviews(p *plan, ended func(key fsm.Key, replan bool)) (keys, truncated []fsm.Key) {
	for key, rv := range a.reviews.running {
		outdated := rv.extensions != a.chain.Extensions() ||
			!slices.ContainsFunc(rv.drafts, func(d draft) bool { return !conflicts(a.w.view, d.changes[0].pre, nil) })
		if !outdated && !rv.done.Load() {
			continue
		}
		rv.cancel()
		delete(a.reviews.running, key)
		if ended(key, outdated || rv.more); !outdated {
			keys = append(keys, key)
			if rv.deliver(a.w, p); rv.truncated {
				truncated = append(truncated, key)
			}
		}
	}
	return keys, truncated
}

// deliver puts the drafts into a plan, and the verdicts where the admitter finds them.
func (rv *review) deliver(w *world, p *plan) {
	undone := map[*fsm.Op]bool{}
	for _, write := range rv.writes {
		if write.made != nil {
			write.made.denied = write.err
		} else if write.err != nil {
			w.deny(write.op.Key, write.err)
		} else if write.undone {
			undone[write.op] = true
		}
	}
	for _, d := range rv.drafts {
		for _, c := range d.changes {
			c.ops = withoutUndone(c.ops, undone)
		}
		p.begin(d.keys...)
		p.record(func(o *outcome) { o.busy = true })
	}
	p.drafts = append(p.drafts, rv.drafts...)
}

// withoutUndone drops the updates that a mutation has undone, and the events if nothing else is
// left. Storing such an update would trigger the same one again, without end.
func withoutUndone(ops []fsm.Op, undone map[*fsm.Op]bool) (kept []fsm.Op) {
	for i := range ops {
		if !undone[&ops[i]] {
			kept = append(kept, ops[i])
		}
	}
	if len(kept) < len(ops) && !slices.ContainsFunc(kept, func(op fsm.Op) bool { return op.Key.Resource != resEvents }) {
		return nil
	}
	return kept
}
