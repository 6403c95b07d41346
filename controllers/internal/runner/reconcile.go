package runner

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/controllers/internal/admit"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/controllers/internal/workqueue"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	// passKeys is how many queued keys one pass plans at most, sliceKeys how many of the sweep.
	passKeys, sliceKeys = 256, 32
	// sliceReads is how many objects the sweep reads before it lets queued keys go first.
	sliceReads = 256
	// sweepIdleFactor is how many times longer the sweep sleeps than it works.
	sweepIdleFactor = 9
	// sweepDelay is how long queued keys can keep the sweep from its next slice.
	sweepDelay = 100 * time.Millisecond
	// With each tick the sweep may read one in sweepFraction of the state's objects, and at least
	// tickReads. That is enough for a safety net. A sweep that expires objects gets at least expiryReads.
	sweepFraction, tickReads, expiryReads = 128, 256, 1024
	// largeState is the number of objects above which firstSweepDelay applies.
	largeState = 1024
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
var admissionKinds = []string{res.Namespaces, res.ServiceAccounts, res.Quotas, res.LimitRanges, res.PriorityClasses, res.RuntimeClasses}

// configuresAdmission reports whether a resource holds webhooks, policies or their bindings.
func configuresAdmission(resource string) bool {
	return strings.HasSuffix(resource, ".admissionregistration.k8s.io")
}

// backlog is what a controller still has to plan. All of it can be lost: the sweep finds the
// same work. Times count from the runner's start.
type backlog struct {
	Queue  *workqueue.Queue // exported for tests, as is NextTick
	sweep  workqueue.Sweep
	cursor *fsm.Cursor // nil if changes were missed
	read   *fsm.View   // up to which they were read
	// since is the cluster time of the runner's start, as of the last full sweep. It moves when
	// the cluster time jumps.
	since               time.Time
	NextTick, nextSlice time.Duration
	// blocked are the keys that are blocked or have problems.
	blocked     map[fsm.Key][]error
	allRejected bool // the last pass had commands, and none was applied
	batchKeys   int  // how many queued keys the next pass takes
}

// Reconcile plans the keys whose inputs have changed or whose deadline has come, then a slice of
// the sweep, and proposes the plans. The commands carry the runner's term. If another leader has
// taken over, the state machine rejects them.
func (r *Runner) Reconcile(ctx context.Context) (out Result, err error) {
	r.Queue.Since = cmp.Or(time.Duration(r.kickedAt.Swap(0)), r.uptime())
	reviewing := r.Reviews.InFlight()
	if err := r.finishReviews(ctx, &out); err != nil {
		return out, err
	}
	w, now, first := r.current(), r.uptime(), r.since.IsZero()
	if r.Affects != nil {
		r.readChanges(*w)
	} else if !r.FixedPeriod || !reviewing { // the end of a review must not make an autoscaler take another step
		r.Queue.Add(plan.Everything)
	}
	if now >= r.NextTick {
		r.tick(now, w.View)
	}
	if first && w.View.Len() > largeState {
		r.nextSlice = now + firstSweepDelay
	}
	keys := r.Queue.Take(now, r.batchKeys)
	if len(keys) > 0 || r.PassWithoutKeys {
		err = r.passQueued(ctx, w, keys, &out)
	}
	if late := now - r.nextSlice; err == nil && r.sweep.Active() && late >= 0 && (first || late >= sweepDelay || len(keys) == 0) {
		err = r.sweepSlice(ctx, &out)
	}
	out.After, out.Incomplete = r.nextDue(), r.sweep.Full()
	return out, err
}

// current returns a world with the newest view. A pass takes it before anything is gathered:
// fencing needs heartbeat ages that are newer than the view.
func (r *Runner) current() *plan.World { return r.world.At(r.env.Index.CurrentWith(r.env.Decoder)) }

func (r *Runner) tick(now time.Duration, view *fsm.View) {
	if r.NextTick = now + r.Period; r.Sweeps == nil {
		r.Queue.Add(plan.Everything)
		return
	}
	if !r.sweep.Active() {
		r.nextSlice = now
	}
	least := tickReads
	if r.SweepExpires {
		least = expiryReads
	}
	r.sweep.Grant(max(least, view.Len()/sweepFraction))
}

// readChanges queues the keys that the changes up to the world's view affect. If some are
// missed, or the cluster time has jumped past deadlines, it starts a full sweep.
func (r *Runner) readChanges(w plan.World) {
	cursor, revision := r.cursor, w.View.Revision()
	read := r.read
	r.cursor, r.read = nil, w.View // until they are all read: Affects may panic
	since := r.env.Now().Add(-r.uptime())
	complete := cursor != nil && since.Sub(r.since).Abs() < time.Second
	if r.since.IsZero() {
		r.since = since
		for back := min(revision, replayedChanges); cursor == nil && back > 0; back /= 2 {
			cursor, _ = r.env.Store.Cursor(revision - back) // the ring may hold fewer
		}
	}
	if cursor != nil {
		events, err := cursor.Next(int(revision - min(revision, cursor.Position())))
		if err != nil && read != nil {
			events = workqueue.Diff(read, w.View) // they need not wait for the sweep
		}
		r.queueAffected(&w, events)
		complete = complete && err == nil && w.Err == nil
	}
	if r.cursor = cursor; complete {
		return
	}
	r.cursor, _ = r.env.Store.Cursor(revision) // if that fails, the next reconcile comes here again
	if r.since = since; r.Sweeps == nil {
		r.Queue.Add(plan.Everything)
	} else {
		r.sweep.Restart()
	}
}

func (r *Runner) queueAffected(w *plan.World, events []fsm.Event) {
	i := &plan.Impact{World: w, Add: r.Queue.Add}
	changed := map[string]bool{} // namespaces; "" is all
	for _, i.Event = range events {
		if i.Key = i.Object.Key; r.Watches(i.Key.Resource) {
			r.Affects(i)
		}
		if r.RetryOnAdmissionChange && slices.Contains(admissionKinds, i.Key.Resource) || configuresAdmission(i.Key.Resource) {
			changed[i.Key.Namespace] = true
		}
	}
	if len(changed) == 0 {
		return
	}
	r.Reviews.ForgetDenials(func(key fsm.Key) bool { return changed[""] || changed[key.Namespace] })
	for key := range r.blocked {
		if changed[""] || changed[key.Namespace] {
			r.Queue.Add(key)
		}
	}
}

// sweepSlice plans the next keys of the sweep. Slices that find work cost no budget.
func (r *Runner) sweepSlice(ctx context.Context, out *Result) (err error) {
	start, waited := r.uptime(), out.Waited
	r.nextSlice = start + r.Period // after an error or a panic
	for reads := 0; reads < sliceReads && r.sweep.Active() && r.uptime()-start < sweepDelay; {
		w, changes, free := r.current(), out.Changes, r.sweep.Full()
		keys := r.sweep.Next(w.View, sliceKeys)
		if _, err := r.pass(ctx, w, keys, out); err != nil {
			return err
		}
		work := max(w.Reads, len(keys))
		if reads += work; out.Changes == changes && !free {
			r.sweep.Spend(work)
		}
	}
	now := r.uptime()
	r.nextSlice = now + min(sweepIdleFactor*(now-start-(out.Waited-waited)), r.Period)
	return nil
}

// passQueued is pass for keys from the queue. Deferred keys keep their place, and the next pass takes
// fewer. So no key starves, in whatever order the planner goes: at last it is alone in its pass.
func (r *Runner) passQueued(ctx context.Context, w *plan.World, keys []fsm.Key, out *Result) error {
	deferred, err := r.pass(ctx, w, slices.Clone(keys), out)
	if len(deferred) == 0 {
		r.batchKeys = min(2*r.batchKeys, passKeys)
		return err
	}
	r.batchKeys = max(len(keys)-len(deferred), 1)
	r.Queue.PutBack(slices.DeleteFunc(keys, func(key fsm.Key) bool { return !slices.Contains(deferred, key) }))
	return err
}

// pass plans some keys, proposes the plan, and queues those that need another pass. It returns the
// keys that did not fit into its budget of bytes.
func (r *Runner) pass(ctx context.Context, w *plan.World, keys []fsm.Key, out *Result) (deferred []fsm.Key, _ error) {
	planned := false
	defer func() {
		for i := 0; !planned && i < len(keys); i++ { // an error or a panic
			r.Queue.AddAt(keys[i], r.uptime()+r.Period)
		}
	}()
	slices.SortFunc(keys, fsm.Key.Compare)
	w.Scope, w.Partial = keys, !slices.Contains(keys, plan.Everything)
	if r.Gather != nil {
		r.Gather(ctx, w)
	}
	r.env.readTime(w)
	start := r.uptime()
	w.TermStart = w.Now.Add(-start) // the cluster time may have stepped
	a := r.admitter(ctx, w)
	p, err := a.Plan(r.Plan)
	r.env.PlannedKeys.WithLabelValues(r.Name).Add(float64(len(keys)))
	if err != nil {
		return nil, fmt.Errorf("plan: %w", err)
	}
	planning := r.uptime() - start
	err = r.commit(ctx, w, keys, p, a.Batches, start, out)
	planned = true
	if r.Observe != nil {
		r.Observe(plan.Pass{Start: start, End: r.uptime(), Planning: planning, Partial: w.Partial, After: r.env.Index.Current()})
	}
	return p.Deferred, err
}

// commit proposes an admitted plan that was made at start, and queues the keys that need more.
func (r *Runner) commit(ctx context.Context, w *plan.World, keys []fsm.Key, p *plan.Plan, batches admit.QuotaBatches, start time.Duration, out *Result) error {
	applyStorageQuota(p, w.View, r.env.Config.CurrentQuota())
	r.recordBlocked(keys, p)

	before := r.uptime()
	proposed, err := r.propose(ctx, p, batches)
	out.Changes, out.Waited = out.Changes+proposed.Changes, out.Waited+r.uptime()-before
	r.requeue(p, start, proposed)
	return err
}

// requeue sets the deadlines of a plan that was made at start. A key that had anything to do or
// to wait for comes again after a period at the latest.
func (r *Runner) requeue(p *plan.Plan, start time.Duration, proposed Result) {
	now, retry := r.uptime(), plan.Sooner(proposed.After, r.Period)
	if len(p.Chains) > 0 {
		if proposed.After > 0 && !r.allRejected || p.Truncated && proposed.Changes > 0 {
			retry = plan.MinWait
		}
		r.allRejected = proposed.Changes == 0
	}
	for _, key := range p.Deferred {
		r.Queue.Add(key)
	}
	for key, o := range p.Outcomes {
		if o.After > 0 {
			r.Queue.AddAt(key, start+min(o.After, math.MaxInt64-start))
		}
		if o.HasCommands {
			r.Queue.AddAt(key, now+retry)
		} else if o.Blocked || len(o.Problems) > 0 {
			r.Queue.AddAt(key, now+r.Period)
		}
	}
}

// recordBlocked updates which of the planned keys are blocked, and logs their new problems.
func (r *Runner) recordBlocked(keys []fsm.Key, p *plan.Plan) {
	changed := len(p.Problems) > 0
	for _, key := range keys {
		if slices.Contains(p.Deferred, key) {
			continue
		}
		changed = changed || len(r.blocked[key]) > 0
		delete(r.blocked, key)
	}
	for key, o := range p.Outcomes {
		if o.Blocked || len(o.Problems) > 0 {
			r.blocked[key] = o.Problems
		}
	}
	if changed {
		r.logProblems(slices.Concat(slices.Collect(maps.Values(r.blocked))...))
	}
}

// nextDue is the longest time until the next reconcile; 0 leaves it to the loop's period.
func (r *Runner) nextDue() (wait time.Duration) {
	now := r.uptime()
	by := func(at time.Duration, applies bool) {
		if applies {
			wait = plan.Sooner(wait, max(at-now, time.Nanosecond))
		}
	}
	by(r.Queue.Next())
	by(r.nextSlice, r.sweep.Active())
	by(r.NextTick, r.FixedPeriod)
	return wait
}

func (r *Runner) admitter(ctx context.Context, w *plan.World) *admit.Admitter {
	w.Denials = r.Reviews.CachedDenials(r.uptime())
	return admit.New(ctx, r.env.Admission, w, r.Reviews, r.SkipAdmission)
}

// finishReviews proposes the writes whose reviews are done, and queues the keys that need more.
func (r *Runner) finishReviews(ctx context.Context, out *Result) error {
	if !r.Reviews.InFlight() {
		return nil
	}
	w, start := r.current(), r.uptime()
	r.env.readTime(w)
	a, p := r.admitter(ctx, w), &plan.Plan{}
	changes, denials := out.Changes, len(w.Denials)
	keys, unfinished := a.CollectReviews(p, func(key fsm.Key, replan bool) {
		r.Queue.AddAt(key, start+r.Period) // in case of an error
		if replan {
			r.Queue.Add(key)
		}
	})
	if err := a.Admit(p, r.Plan); err != nil {
		return err
	}
	r.Reviews.CacheDenials(w.Denials, start+r.Period)
	err := r.commit(ctx, w, keys, p, a.Batches, start, out)
	if out.Changes > changes || len(w.Denials) > denials { // else the next batch would be the same one
		for _, key := range unfinished {
			r.Queue.Add(key)
		}
	}
	return err
}
