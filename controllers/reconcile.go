package controllers

import (
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/controllers/internal/workqueue"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	// passKeys is how many queued keys one pass plans, sliceKeys how many of the sweep.
	passKeys, sliceKeys = 256, 32
	// sliceReads is how many objects the sweep reads before it lets queued keys go first.
	sliceReads = 256
	// sweepRest is how many times longer the sweep rests than it works.
	sweepRest = 9
	// sweepDelay is how long queued keys can keep the sweep from its next slice.
	sweepDelay = 100 * time.Millisecond
	// With each tick the sweep may read one in sweepShare of the state's objects, and at least
	// tickReads.
	sweepShare, tickReads = 128, 1024
	// replayedChanges is how many changes from before its term a new leader treats as new: its
	// predecessor may not have acted on them.
	replayedChanges = 256
	// firstSweepDelay is how long a new leader of a large state leaves the CPU to the writes and
	// watches that the failover has held up.
	firstSweepDelay = time.Second
	// maxUnread is after how many changes a controller reads them although none was a kick, so
	// that they do not leave the store's event ring first.
	maxUnread = 256
)

// admissionKinds decide whether a controller may create an object.
var admissionKinds = []string{resNamespaces, resServiceAccounts, resQuotas, resLimitRanges, resPriorityClasses, resRuntimeClasses}

// configuresAdmission reports whether a resource holds webhooks, policies or their bindings.
func configuresAdmission(resource string) bool {
	return strings.HasSuffix(resource, ".admissionregistration.k8s.io")
}

// backlog is what a controller still has to plan. All of it can be lost: the sweep finds the
// same work. Times count from the runner's start.
type backlog struct {
	queue  *workqueue.Queue
	sweep  workqueue.Sweep
	cursor *fsm.Cursor // nil if changes were missed
	read   *fsm.View   // up to which they were read
	// since is the cluster time of the runner's start, as of the last full sweep. It moves when
	// the cluster time jumps.
	since               time.Time
	nextTick, nextSlice time.Duration
	// troubled are the keys that are blocked or have problems.
	troubled map[fsm.Key][]error
	refused  bool // the last pass had commands, and none was applied
}

// reconcile plans the keys whose inputs have changed or whose deadline has come, then a slice of
// the sweep, and proposes the plans. The commands carry the term of this generation. If another
// leader has taken over, the state machine refuses them.
func (r *runner) reconcile(ctx context.Context) (out reconcileResult, err error) {
	reviewing := r.reviews.inFlight()
	if err := r.finishReviews(ctx, &out); err != nil {
		return out, err
	}
	w, now, first := r.current(), r.uptime(), r.since.IsZero()
	if r.affects != nil {
		r.readChanges(*w)
	} else if !r.steady || !reviewing { // the end of a review must not make an autoscaler take another step
		r.queue.Add(everything)
	}
	if now >= r.nextTick {
		r.tick(now, w.view)
	}
	if first && w.view.Len() > tickReads {
		r.nextSlice = now + firstSweepDelay
	}
	keys := r.queue.Take(now, passKeys)
	if len(keys) > 0 || r.always {
		err = r.pass(ctx, w, keys, &out)
	}
	if late := now - r.nextSlice; err == nil && r.sweep.Active() && late >= 0 && (first || late >= sweepDelay || len(keys) == 0) {
		err = r.sweepSlice(ctx, &out)
	}
	out.after, out.incomplete = r.nextDue(), r.sweep.Full()
	return out, err
}

// current returns a world with the newest view. A pass takes it before anything is gathered:
// fencing needs heartbeat ages that are newer than the view.
func (r *runner) current() *world { return r.world.at(r.g.Index.Current()) }

func (r *runner) tick(now time.Duration, view *fsm.View) {
	if r.nextTick = now + r.period; r.sweeps == nil {
		r.queue.Add(everything)
		return
	}
	if !r.sweep.Active() {
		r.nextSlice = now
	}
	r.sweep.Grant(max(tickReads, view.Len()/sweepShare))
}

// readChanges queues the keys that the changes up to the world's view affect. If some are
// missed, or the cluster time has jumped past deadlines, it starts a full sweep.
func (r *runner) readChanges(w world) {
	cursor, revision := r.cursor, w.view.Revision()
	read := r.read
	r.cursor, r.read = nil, w.view // until they are all read: affects may panic
	since := r.g.Now().Add(-r.uptime())
	complete := cursor != nil && since.Sub(r.since).Abs() < time.Second
	if r.since.IsZero() {
		r.since = since
		for back := min(revision, replayedChanges); cursor == nil && back > 0; back /= 2 {
			cursor, _ = r.g.Store.Cursor(revision - back) // the ring may hold fewer
		}
	}
	if cursor != nil {
		events, err := cursor.Next(int(revision - min(revision, cursor.Position())))
		if err != nil && read != nil {
			events = workqueue.Diff(read, w.view) // they need not wait for the sweep
		}
		r.queueAffected(&w, events)
		complete = complete && err == nil && w.err == nil
	}
	if r.cursor = cursor; complete {
		return
	}
	r.cursor, _ = r.g.Store.Cursor(revision) // if that fails, the next reconcile comes here again
	if r.since = since; r.sweeps == nil {
		r.queue.Add(everything)
	} else {
		r.sweep.Restart()
	}
}

func (r *runner) queueAffected(w *world, events []fsm.Event) {
	i := &impact{world: w, add: r.queue.Add}
	admitting := map[string]bool{} // namespaces; "" is all
	for _, i.Event = range events {
		if i.key = i.Object.Key; r.follows(i.key.Resource) {
			r.affects(i)
		}
		if r.admits && slices.Contains(admissionKinds, i.key.Resource) || configuresAdmission(i.key.Resource) {
			admitting[i.key.Namespace] = true
		}
	}
	if len(admitting) == 0 {
		return
	}
	r.reviews.forget(func(key fsm.Key) bool { return admitting[""] || admitting[key.Namespace] })
	for key := range r.troubled {
		if admitting[""] || admitting[key.Namespace] {
			r.queue.Add(key)
		}
	}
}

// sweepSlice plans the next keys of the sweep. Slices that find work cost no budget.
func (r *runner) sweepSlice(ctx context.Context, out *reconcileResult) (err error) {
	start, waited := r.uptime(), out.waited
	r.nextSlice = start + r.period // after an error or a panic
	for reads := 0; reads < sliceReads && r.sweep.Active() && r.uptime()-start < sweepDelay; {
		w, changes, free := r.current(), out.changes, r.sweep.Full()
		keys := r.sweep.Next(w.view, sliceKeys)
		if err := r.pass(ctx, w, keys, out); err != nil {
			return err
		}
		work := max(w.reads, len(keys))
		if reads += work; out.changes == changes && !free {
			r.sweep.Spend(work)
		}
	}
	now := r.uptime()
	r.nextSlice = now + min(sweepRest*(now-start-(out.waited-waited)), r.period)
	return nil
}

// pass plans some keys, proposes the plan, and queues those that need another pass.
func (r *runner) pass(ctx context.Context, w *world, keys []fsm.Key, out *reconcileResult) error {
	planned := false
	defer func() {
		for i := 0; !planned && i < len(keys); i++ { // an error or a panic
			r.queue.AddAt(keys[i], r.uptime()+r.period)
		}
	}()
	slices.SortFunc(keys, fsm.Key.Compare)
	w.scope, w.partial = keys, !slices.Contains(keys, everything)
	if r.gather != nil {
		r.gather(ctx, w)
	}
	r.g.readTime(w)
	start := r.uptime()
	w.since = w.now.Add(-start) // the cluster time may have stepped
	a := r.admitter(ctx, w)
	p, err := a.plan(r.plan)
	r.g.PlannedKeys.WithLabelValues(r.name).Add(float64(len(keys)))
	if err != nil {
		return fmt.Errorf("plan: %w", err)
	}
	err = r.commit(ctx, w, keys, p, a.charged, start, out)
	planned = true
	return err
}

// commit proposes an admitted plan that was made at start, and queues the keys that need more.
func (r *runner) commit(ctx context.Context, w *world, keys []fsm.Key, p *plan, batches quotaBatches, start time.Duration, out *reconcileResult) error {
	p.fit(w.view, maxStateBytes(r.g.Config))
	r.noteTroubles(keys, p)

	before := r.uptime()
	proposed, err := r.propose(ctx, p, batches)
	out.changes, out.waited = out.changes+proposed.changes, out.waited+r.uptime()-before
	r.requeue(p, start, proposed)
	return err
}

// requeue sets the deadlines of a plan that was made at start. A key that had anything to do or
// to wait for comes again after a period at the latest.
func (r *runner) requeue(p *plan, start time.Duration, proposed reconcileResult) {
	now, retry := r.uptime(), sooner(proposed.after, r.period)
	if len(p.chains) > 0 {
		if proposed.after > 0 && !r.refused {
			retry = minWait
		}
		r.refused = proposed.changes == 0
	}
	for key, o := range p.outcomes {
		if o.after > 0 {
			r.queue.AddAt(key, start+min(o.after, math.MaxInt64-start))
		}
		if o.busy {
			r.queue.AddAt(key, now+retry)
		} else if o.blocked || len(o.problems) > 0 {
			r.queue.AddAt(key, now+r.period)
		}
	}
}

// noteTroubles replaces what is known about the troubles of the planned keys.
func (r *runner) noteTroubles(keys []fsm.Key, p *plan) {
	changed := len(p.problems) > 0
	for _, key := range keys {
		changed = changed || len(r.troubled[key]) > 0
		delete(r.troubled, key)
	}
	for key, o := range p.outcomes {
		if o.blocked || len(o.problems) > 0 {
			r.troubled[key] = o.problems
		}
	}
	if changed {
		r.logProblems(slices.Concat(slices.Collect(maps.Values(r.troubled))...))
	}
}

// nextDue is the longest time until the next reconcile; 0 leaves it to the loop's period.
func (r *runner) nextDue() (wait time.Duration) {
	now := r.uptime()
	by := func(at time.Duration, applies bool) {
		if applies {
			wait = sooner(wait, max(at-now, time.Nanosecond))
		}
	}
	by(r.queue.Next())
	by(r.nextSlice, r.sweep.Active())
	by(r.nextTick, r.steady)
	return wait
}
