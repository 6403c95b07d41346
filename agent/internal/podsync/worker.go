package podsync

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/internal/datareport"
	"github.com/shepherd-project/shepherd/agent/internal/eviction"
	"github.com/shepherd-project/shepherd/agent/internal/podplan"
	"github.com/shepherd-project/shepherd/agent/internal/podsource"
	"github.com/shepherd-project/shepherd/agent/internal/podspec"
	"github.com/shepherd-project/shepherd/agent/internal/podstatus"
	"github.com/shepherd-project/shepherd/agent/runtime"
	"github.com/shepherd-project/shepherd/api/wire"
)

// worker reconciles one pod. Each sync compares the whole desired and actual state, and takes the
// next step. A deletion of the pod interrupts the sync in flight.
type worker struct {
	*podHandle
	m       *Manager
	images  imageFetcher
	fence   fencer
	volumes *volumeSyncer
	objects *objectSyncer
	resizer *resizer
	data    *datareport.Pod // may be nil
	ended   chan struct{}   // closed after the last sync
	wg      sync.WaitGroup  // hooks and container stops in the background

	mu        sync.Mutex
	pod       *corev1.Pod // as last seen; nil for a pod that the server never sent
	offered   *corev1.Pod // as the Source had it at the Manager's last pass
	absent    bool        // missing from the server's list
	namespace string      // of an unknown pod
	name      string
	dirty     bool               // updated since the sync began
	interrupt context.CancelFunc // cancels the sync in flight
	evicted   string             // the eviction message
	placed    bool               // this agent has admitted the pod
	reserved  reservation        // empty until this agent admits or resizes it

	removed   atomic.Bool // nothing of the pod is left on this node
	displaced atomic.Bool // see Manager.displaceUnknown
	paused    pauseState

	// The rest belongs to the worker's goroutine.
	containers     map[string]*containerState
	seeded         bool
	startTime      time.Time // as the status shows it
	activeSince    time.Time // startTime on the monotonic clock
	succeeded      bool      // see podstatus.Report
	delivered      bool      // it has ended, and no longer waits for its unsent data
	released       bool      // the server has its terminal phase, and its sandbox and IP are gone
	captured       bool      // its output was handed to the store of deleted pods
	recoveries     int64     // see selftest.Checker.Recoveries
	lastResolvConf string    // the resolv.conf that the pod was given last
	sandboxRetry   loop.Backoff
	sandboxAt      time.Time // of the next attempt at a sandbox
	allocation     deviceAllocation
	removalRetry   loop.Backoff
	deleteAt       time.Time           // of the next deletion from the API
	stoppingSince  time.Time           // when its grace period began
	rejection      podstatus.Rejection // by node admission
	failReason     string
	failMessage    string
	dataSince      map[string]time.Time // by volume
}

// newWorker returns a worker whose background work ends with life.
func newWorker(life context.Context, m *Manager, uid string) *worker {
	h := &podHandle{uid: uid, cfg: &m.cfg, logger: m.logger, life: life, wake: make(chan struct{}, 1)}
	volumes := newVolumeSyncer(h, &m.rounds)
	return &worker{
		podHandle: h, m: m, images: imageFetcher{h}, fence: fencer{h}, volumes: volumes, objects: &objectSyncer{volumes: volumes}, resizer: newResizer(h, volumes),
		data:  m.watchData(func() { loop.Kick(h.wake) }),
		ended: make(chan struct{}), containers: map[string]*containerState{},
		sandboxRetry: loop.Backoff{Base: time.Second, Limit: 20 * time.Second},
		removalRetry: loop.Backoff{Base: 500 * time.Millisecond, Limit: 5 * time.Second},
	}
}

// offer gives the worker its pod from the Source, after a change of any pod. Only a change of its
// own wakes it: otherwise n pods that start together would cause n² syncs. The exception is a
// pending resize, which waits for what other pods hold.
func (w *worker) offer(pod *corev1.Pod) {
	w.mu.Lock()
	due := pod != w.offered || w.absent || w.reserved.wanted != nil
	w.offered = pod
	w.mu.Unlock()
	if due {
		w.update(pod)
	}
}

// update gives the worker a version of its pod, and wakes it.
func (w *worker) update(pod *corev1.Pod) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.pod != nil && !podspec.IsNewer(pod, w.pod) {
		w.absent = false
		loop.Kick(w.wake)
		return
	}
	if isUrgent(w.pod, pod) && w.interrupt != nil {
		w.interrupt()
	}
	w.pod, w.absent, w.dirty = pod, false, true
	loop.Kick(w.wake)
}

// refresh is update for an object that may be older than what is known.
func (w *worker) refresh(pod *corev1.Pod) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.pod != nil && podspec.IsNewer(pod, w.pod) {
		w.pod = pod
	}
}

// markAbsent tells the worker that the server's list lacks the pod.
func (w *worker) markAbsent(namespace, name string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.absent && w.interrupt != nil {
		w.interrupt()
	}
	w.absent, w.dirty = true, true
	if namespace != "" {
		w.namespace, w.name = namespace, name
	}
	loop.Kick(w.wake)
}

// isUrgent reports whether the pod's deletion has begun, or its grace period was shortened.
func isUrgent(before, now *corev1.Pod) bool {
	if now.DeletionTimestamp == nil {
		return false
	}
	return before == nil || before.DeletionTimestamp == nil || podspec.GracePeriod(now) < podspec.GracePeriod(before)
}

// run syncs until the pod is gone or the agent stops. Containers keep running when the agent stops.
func (w *worker) run() {
	ctx := w.life
	defer w.wg.Wait()
	defer close(w.ended)
	defer func() {
		w.stopProbes()
		for _, c := range w.containers {
			c.stopHooks()
		}
	}()
	for ctx.Err() == nil {
		syncCtx, cancel := context.WithCancel(ctx)
		w.mu.Lock()
		cause, start := w.syncCauseLocked(), time.Now()
		w.interrupt, w.dirty = cancel, false
		w.mu.Unlock()
		if s := w.m.shutdown.Load(); s != nil {
			cancel()
			loop.Guard(w.logger, "pod shutdown", func() { w.shutDown(ctx, s) })
			return
		}
		next, done := time.Second, false
		loop.Guard(w.logger, "pod sync", func() { next, done = w.sync(syncCtx) })
		w.cfg.Metrics.worker.WithLabelValues(cause).Observe(time.Since(start).Seconds())
		cancel()
		if done && w.m.forget(w) {
			return
		}
		w.sleep(ctx, next)
	}
}

func (w *worker) sleep(ctx context.Context, d time.Duration) {
	if d <= 0 {
		d = time.Hour // nothing is due; the Manager's tick comes anyway
	}
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-w.wake:
	case <-ctx.Done():
	}
}

// sync takes the pod's next step. It returns when to sync again, zero for only after a change, and
// whether the worker is no longer needed.
func (w *worker) sync(ctx context.Context) (next time.Duration, done bool) {
	w.mu.Lock()
	pod, absent := w.pod, w.absent
	w.mu.Unlock()
	if absent {
		found, err := w.confirmAbsent(ctx, pod)
		if err != nil {
			if ctx.Err() == nil && !errors.Is(err, podsource.ErrRestored) {
				w.logger.Log(w.removalRetry.Level(), "cannot confirm that a pod is gone", "uid", w.uid, "error", err)
			}
			return w.removalRetry.Next(), false
		}
		if found == nil {
			return w.removeOrphan(ctx, pod)
		}
		pod = found
		w.update(found)
	}
	if pod == nil {
		return 0, false
	}
	if pod.DeletionTimestamp != nil {
		return w.terminate(ctx, pod)
	}
	return w.syncRunning(ctx, pod), false
}

// confirmAbsent checks with a linearizable read whether the pod exists, and returns nil if it does
// not. It makes no request for nameless leftovers.
func (w *worker) confirmAbsent(ctx context.Context, pod *corev1.Pod) (*corev1.Pod, error) {
	if err := w.m.mayKill(); err != nil && !w.displaced.Load() {
		return nil, err
	}
	w.mu.Lock()
	namespace, name := w.namespace, w.name
	w.mu.Unlock()
	if pod != nil {
		namespace, name = pod.Namespace, pod.Name
	}
	if name == "" {
		if w.sandboxStatus(ctx) == nil {
			return nil, nil // leftovers only: no process would be killed
		}
		return nil, fmt.Errorf("pod %s has no name", w.uid)
	}
	return w.fetch(ctx, namespace, name)
}

// syncRunning syncs a pod that is not being deleted, reports its status, and returns when to sync again.
func (w *worker) syncRunning(ctx context.Context, pod *corev1.Pod) time.Duration {
	w.cfg.Deleted.Track(pod)
	w.observe(ctx, pod)
	w.retryAfterRecovery()
	pod = w.resizer.allocate(pod, w)
	p := podplan.Make(pod, w.views())
	if !p.Done && (w.failReason != "" || w.expired(pod) || w.isEvicted() || w.isRejected(ctx, pod)) {
		p.Done, p.Failed = true, true
	}
	w.succeeded = p.Done && !p.Failed && w.failReason == ""
	finished := wire.PodFinished(pod)
	var next time.Duration
	switch {
	case p.Done || finished:
		w.finish(ctx, pod)
		if finished && !w.released {
			next = releaseRetry
		}
	default:
		w.resizer.apply(ctx, pod, w)
		if w.restartAll(pod) {
			p = podplan.Make(pod, w.views())
		}
		next = w.start(ctx, pod, &p)
	}
	w.observe(ctx, pod)
	w.syncProbes(pod)
	report := w.report(ctx, pod)
	w.cfg.Reporter.Set(report)
	if report.Plan.Done && !p.Done {
		return time.Millisecond // it has ended during this sync, and its phase waits for finish
	}
	if d := pod.Spec.ActiveDeadlineSeconds; d != nil && !p.Done && !finished {
		left := max(time.Until(w.activeSince.Add(time.Duration(*d)*time.Second)), time.Millisecond)
		if next == 0 || left < next {
			next = left
		}
	}
	return next
}

// reasonDeadline is the status reason of a pod that has expired.
const reasonDeadline = "DeadlineExceeded"

// expired reports whether the pod has exceeded activeDeadlineSeconds.
func (w *worker) expired(pod *corev1.Pod) bool {
	d := pod.Spec.ActiveDeadlineSeconds
	if d == nil || time.Since(w.activeSince) < time.Duration(*d)*time.Second {
		return false
	}
	w.failReason, w.failMessage = reasonDeadline, "Pod was active on the node longer than the specified deadline"
	return true
}

func (w *worker) isEvicted() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.evicted == "" {
		return false
	}
	w.failReason, w.failMessage = eviction.Reason, w.evicted
	return true
}

// finish stops what still runs of a pod that has ended: its sidecars, or all containers
// after its deadline. The pod stays until it is deleted, so that its logs can be read.
// Its volumes are removed at once: nobody can read them any more, and they fill the
// disk.
func (w *worker) finish(ctx context.Context, pod *corev1.Pod) {
	w.keepReadinessProbes(pod)
	w.cancelPulls()
	wait := podspec.GracePeriod(pod)
	if w.failReason == eviction.Reason {
		wait = min(wait, eviction.GracePeriod)
	}
	w.stopContainers(ctx, pod, wait)
	w.observe(ctx, pod)
	for _, c := range w.containers {
		if c.state == runtime.Running {
			return
		}
	}
	if err := w.cfg.Devices.Release(w.uid); err != nil { // before the scheduler learns that they are free
		w.logger.Warn("cannot release the devices of a finished pod, retrying", "pod", pod.Namespace+"/"+pod.Name, "error", err)
	}
	w.awaitDelivery(ctx, pod, wait)
	if wire.PodFinished(pod) && w.delivered && !w.released {
		w.release(ctx, pod)
	}
	w.volumes.removeFinished(ctx, pod)
}

// releaseRetry is how soon a release is tried again.
const releaseRetry = 5 * time.Second

// release frees the shim and the IP of a finished pod. The scheduler no longer counts it, so
// finished pods would otherwise use up the node's IPs.
func (w *worker) release(ctx context.Context, pod *corev1.Pod) {
	err := w.cfg.Runtime.StopPod(ctx, w.uid)
	if err == nil {
		err = w.cfg.Network.RemovePod(ctx, w.uid)
	}
	if w.released = err == nil; err != nil && ctx.Err() == nil && !errors.Is(err, runtime.ErrAttached) {
		w.logger.Warn("cannot remove the sandbox of a finished pod, retrying", "pod", pod.Namespace+"/"+pod.Name, "error", err)
	}
}

// report returns the pod's current state.
func (w *worker) report(ctx context.Context, pod *corev1.Pod) *podstatus.Report {
	st := w.sandboxStatus(ctx)
	r := &podstatus.Report{
		Pod: pod, Containers: map[string]podstatus.Container{}, Plan: podplan.Make(pod, w.views()),
		IPs: w.ips(pod), StartTime: w.startTime, ActiveSince: w.activeSince, Now: w.cfg.Client.Clock().Timestamp(), Size: w.resizer.size,
		FailReason: w.failReason, FailMessage: w.failMessage, Rejected: w.rejection.Reason != "", HasSandbox: st != nil && st.Alive,
		MaySend: !w.delivered, Succeeded: w.succeeded, HasData: w.data.HasData(),
	}
	r.DataSince = w.dateData(r.HasData, r.Now)
	for name, c := range w.containers {
		report := c.report()
		report.Devices = w.cfg.Devices.Health(w.uid, name)
		r.Containers[name] = report
		r.Rejected = r.Rejected && c.attempt < 0 // a pod that has run keeps its containers' statuses
	}
	w.volumes.reportImages(r, st, func(name string) podstatus.Container { return w.container(name).report() })
	return r
}

// retryAfterRecovery resets the backoffs that a fault of the node may have caused.
func (w *worker) retryAfterRecovery() {
	n := w.cfg.SelfTest.Recoveries()
	if n == w.recoveries {
		return
	}
	w.recoveries, w.sandboxAt = n, time.Time{}
	w.sandboxRetry.Reset()
	for _, c := range w.containers {
		if c.failedToStart() {
			c.backoff = podplan.Backoff{}
		}
	}
}
