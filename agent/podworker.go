package agent

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/agent/runtime"
)

// podWorker looks after one pod. Its goroutine makes pass after pass: each
// looks at the whole of the pod, wanted and real, and does what is next. What
// can take long in a pass ends when the pod's deletion is asked for.
type podWorker struct {
	m     *podManager
	uid   string
	wake  chan struct{}
	ended chan struct{}  // closed when it makes no more passes
	wg    sync.WaitGroup // what the worker does in the background

	mu        sync.Mutex
	pod       *corev1.Pod // as last seen; nil for a pod the server never told of
	absent    bool        // missing from the server's list
	namespace string      // of an unknown pod
	name      string
	dirty     bool               // told of something since the pass began
	interrupt context.CancelFunc // ends the pass under way
	evicted   string             // why the machine has no place for the pod any more
	placed    bool               // the machine has taken it, whatever the scheduler has said
	reserved  reservation        // empty until this agent takes or resizes it

	removed       atomic.Bool // nothing of the pod is left on this machine
	volumeChanged atomic.Bool // a CSI operation has ended since the last attempt at a sandbox

	// The rest belongs to the worker's goroutine.
	life        context.Context // ends with the agent, not with a pass
	containers  map[string]*containerState
	size        sizeState
	seeded      bool
	startTime   time.Time
	volumesAt   time.Time   // of the last regular look at the volumes
	volumesRead time.Time   // when the last look of any kind ended
	shown       *corev1.Pod // as the volumes show it
	emptied     bool        // it has finished, and its volumes are gone
	released    bool        // the server knows that it has finished, and its sandbox and IP are gone
	recoveries  int64       // of the node, as last seen
	lacking     string      // what the volumes lacked at the last regular look
	resolver    string      // the resolv.conf that the pod was given last
	sandbox     retry
	sandboxAt   time.Time
	removal     retry
	deleteAt    time.Time // not to be deleted from the server again before
	endingSince time.Time // when all its containers were first told to end
	refused     refusal   // by the machine, before anything of the pod ran
	failReason  string
	failText    string

	volumeImages map[string]*containerState // pulls for the next sandbox, by volume
}

func newPodWorker(m *podManager, uid string) *podWorker {
	return &podWorker{m: m, uid: uid, ended: make(chan struct{}), wake: make(chan struct{}, 1), containers: map[string]*containerState{},
		sandbox: retry{base: time.Second, limit: 20 * time.Second}, removal: retry{base: 500 * time.Millisecond, limit: 5 * time.Second}}
}

// update tells the worker what the server has.
func (w *podWorker) update(pod *corev1.Pod) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.pod != nil && !newer(pod, w.pod) {
		w.absent = false
		kick(w.wake)
		return
	}
	if urgent(w.pod, pod) && w.interrupt != nil {
		w.interrupt()
	}
	w.pod, w.absent, w.dirty = pod, false, true
	kick(w.wake)
}

// refresh is update for an object that may be older than what is known.
func (w *podWorker) refresh(pod *corev1.Pod) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.pod != nil && newer(pod, w.pod) {
		w.pod = pod
	}
}

// missing tells the worker that the server's list lacks the pod.
func (w *podWorker) missing(namespace, name string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if !w.absent && w.interrupt != nil {
		w.interrupt()
	}
	w.absent, w.dirty = true, true
	if namespace != "" {
		w.namespace, w.name = namespace, name
	}
	kick(w.wake)
}

// newer compares resource versions, which in this cluster are numbers that
// only grow.
func newer(a, b *corev1.Pod) bool {
	x, err1 := strconv.ParseUint(a.ResourceVersion, 10, 64)
	y, err2 := strconv.ParseUint(b.ResourceVersion, 10, 64)
	return err1 != nil || err2 != nil || x > y
}

// urgent: the pod is to be deleted, or faster than before.
func urgent(before, now *corev1.Pod) bool {
	if now.DeletionTimestamp == nil {
		return false
	}
	return before == nil || before.DeletionTimestamp == nil || grace(now) < grace(before)
}

// grace is how long the pod's containers have to end by themselves.
func grace(pod *corev1.Pod) time.Duration {
	seconds := int64(corev1.DefaultTerminationGracePeriodSeconds)
	switch {
	case pod.DeletionGracePeriodSeconds != nil:
		seconds = *pod.DeletionGracePeriodSeconds
	case pod.Spec.TerminationGracePeriodSeconds != nil:
		seconds = *pod.Spec.TerminationGracePeriodSeconds
	}
	return time.Duration(max(seconds, 0)) * time.Second
}

// run makes passes until the pod is gone or ctx ends. Containers go on
// running when it is ctx that ends.
func (w *podWorker) run(ctx context.Context) {
	defer w.wg.Wait()
	defer close(w.ended)
	defer func() {
		w.stopProbes()
		for _, c := range w.containers {
			c.stopHooks()
		}
	}()
	w.life = ctx
	for ctx.Err() == nil {
		passCtx, cancel := context.WithCancel(ctx)
		w.mu.Lock()
		w.interrupt, w.dirty = cancel, false
		w.mu.Unlock()
		if s := w.m.shutdown.Load(); s != nil {
			cancel()
			guard(w.m.logger, "pod shutdown", func() { w.shutDown(ctx, s) })
			return
		}
		next, done := time.Second, false
		guard(w.m.logger, "pod sync", func() { next, done = w.pass(passCtx) })
		cancel()
		if done && w.m.forget(w) {
			return
		}
		w.sleep(ctx, next)
	}
}

func (w *podWorker) sleep(ctx context.Context, d time.Duration) {
	if d <= 0 {
		d = time.Hour // nothing to do by itself: the manager's tick comes anyway
	}
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-t.C:
	case <-w.wake:
	case <-ctx.Done():
	}
}

// pass does what is next for the pod. It returns when to look again, zero for
// not before something happens, and whether the worker is no longer needed.
func (w *podWorker) pass(ctx context.Context) (next time.Duration, done bool) {
	w.mu.Lock()
	pod, absent := w.pod, w.absent
	w.mu.Unlock()
	if absent {
		found, err := w.confirm(ctx, pod)
		if err != nil {
			if ctx.Err() == nil && !errors.Is(err, errEpoch) {
				w.m.logger.Log(w.removal.level(), "cannot confirm that a pod is gone", "uid", w.uid, "error", err)
			}
			return w.removal.next(), false
		}
		if found == nil {
			return w.orphan(ctx, pod)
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
	return w.keep(ctx, pod), false
}

// confirm asks the server, with a linearizable read, whether the pod exists.
// It returns nil if it does not. A pod of which nothing runs is not asked for.
func (w *podWorker) confirm(ctx context.Context, pod *corev1.Pod) (*corev1.Pod, error) {
	if err := w.m.mayKill(); err != nil {
		return nil, err
	}
	w.mu.Lock()
	namespace, name := w.namespace, w.name
	w.mu.Unlock()
	if pod != nil {
		namespace, name = pod.Namespace, pod.Name
	}
	if name == "" {
		if w.status(ctx) == nil {
			return nil, nil // leftovers only: no process would be killed
		}
		return nil, fmt.Errorf("pod %s has no name", w.uid)
	}
	return w.lookUp(ctx, namespace, name)
}

// lookUp asks the server for the pod as it is now; nil: it is not there, or not to run here.
// It does not get the pod by its name: another may have that by now, and a node is refused
// what runs on another node.
func (w *podWorker) lookUp(ctx context.Context, namespace, name string) (*corev1.Pod, error) {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	selector := fields.Set{"metadata.name": name, "spec.nodeName": w.m.cfg.NodeName}.String()
	found, err := w.m.client.Pods(namespace).List(ctx, metav1.ListOptions{FieldSelector: selector})
	if err != nil {
		return nil, err
	}
	for i := range found.Items {
		if pod := &found.Items[i]; pod.UID == types.UID(w.uid) {
			return pod, nil
		}
	}
	return nil, nil
}

// status is what runs of the pod; nil for nothing.
func (w *podWorker) status(ctx context.Context) *runtime.PodStatus {
	for _, st := range w.m.runtime.Pods(ctx) {
		if st.UID == w.uid {
			return &st
		}
	}
	return nil
}

// keep makes the pod run as it should, reports how it does, and returns when
// to look again.
func (w *podWorker) keep(ctx context.Context, pod *corev1.Pod) time.Duration {
	w.observe(ctx, pod)
	w.retryAfterRecovery()
	pod = w.allocate(pod)
	p := planPod(pod, w.views())
	if !p.done && (w.expired(pod) || w.isEvicted() || w.hasNoRoom(ctx, pod)) {
		p.done, p.failed = true, true
	}
	finished := final(&pod.Status)
	var next time.Duration
	switch {
	case p.done || finished:
		if w.finish(ctx, pod); finished && !w.released {
			next = releaseRetry
		}
	default:
		w.applySize(ctx, pod)
		next = w.start(ctx, pod, &p)
	}
	w.observe(ctx, pod)
	w.probe(pod)
	w.m.reporter.set(w.report(ctx, pod))
	if d := pod.Spec.ActiveDeadlineSeconds; d != nil && !p.done && !finished {
		left := max(time.Until(w.startTime.Add(time.Duration(*d)*time.Second)), time.Millisecond)
		if next == 0 || left < next {
			next = left
		}
	}
	return next
}

// expired says whether the pod has run for longer than it may.
func (w *podWorker) expired(pod *corev1.Pod) bool {
	d := pod.Spec.ActiveDeadlineSeconds
	if d == nil || time.Since(w.startTime) < time.Duration(*d)*time.Second {
		return false
	}
	w.failReason, w.failText = "DeadlineExceeded", "Pod was active on the node longer than the specified deadline"
	return true
}

func (w *podWorker) isEvicted() bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.evicted == "" {
		return false
	}
	w.failReason, w.failText = evicted, w.evicted
	return true
}

// finish stops what still runs of a pod that has ended: its sidecars, or all containers
// after its deadline. The pod stays until it is deleted, so that its logs can be read.
// Its volumes are removed at once: nobody can read them any more, and they fill the
// disk.
func (w *podWorker) finish(ctx context.Context, pod *corev1.Pod) {
	w.stopProbes()
	w.dropPulls()
	wait := grace(pod)
	if w.failReason == evicted {
		wait = min(wait, evictedGrace)
	}
	w.stopContainers(ctx, pod, wait)
	w.observe(ctx, pod)
	for _, c := range w.containers {
		if c.state == runtime.Running {
			return
		}
	}
	if final(&pod.Status) && !w.released {
		w.release(ctx, pod)
	}
	if w.emptied {
		return
	}
	if err := w.m.volumes.Remove(ctx, w.uid); err != nil {
		w.m.logger.Warn("cannot remove the volumes of a finished pod, retrying", "pod", pod.Namespace+"/"+pod.Name, "error", err)
		return
	}
	w.emptied = true
}

// releaseRetry is how soon a release is tried again.
const releaseRetry = 5 * time.Second

// release frees the shim and the IP of a finished pod. The scheduler no longer counts it, so
// finished pods would otherwise use up the node's IPs.
func (w *podWorker) release(ctx context.Context, pod *corev1.Pod) {
	err := w.m.runtime.StopPod(ctx, w.uid)
	if err == nil {
		err = w.m.network.RemovePod(ctx, w.uid)
	}
	if w.released = err == nil; err != nil && ctx.Err() == nil && !errors.Is(err, runtime.ErrAttached) {
		w.m.logger.Warn("cannot remove the sandbox of a finished pod, retrying", "pod", pod.Namespace+"/"+pod.Name, "error", err)
	}
}

// report is how the pod does now.
func (w *podWorker) report(ctx context.Context, pod *corev1.Pod) *podReport {
	st := w.status(ctx)
	r := &podReport{
		pod: pod, containers: map[string]containerReport{}, plan: planPod(pod, w.views()),
		podIP: w.podIP(pod), hostIP: w.m.machine.address().String(), startTime: w.startTime, now: time.Now(), size: w.size.sizeReport,
		failReason: w.failReason, failMessage: w.failText, rejected: w.refused.reason != "", sandbox: st != nil && st.Alive,
	}
	for name, c := range w.containers {
		r.containers[name] = c.report()
	}
	w.reportVolumeImages(r, st)
	return r
}

func (w *podWorker) podIP(pod *corev1.Pod) string {
	if pod.Spec.HostNetwork {
		return w.m.machine.address().String()
	}
	if ip, ok := w.m.network.PodIP(w.uid); ok {
		return ip.String()
	}
	return ""
}
