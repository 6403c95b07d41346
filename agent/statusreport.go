package agent

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/prometheus/client_golang/prometheus"
	"golang.org/x/time/rate"
	corev1 "k8s.io/api/core/v1"
	apiequality "k8s.io/apimachinery/pkg/api/equality"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/util/strategicpatch"
)

const (
	// statusSenders is how many statuses are sent at the same time.
	statusSenders = 4
	// A pod's status is sent so often at once, and then once in each interval:
	// readiness may change as often as a container likes.
	statusBurst    = 10
	statusInterval = time.Second
)

// statusReporter sends pods' statuses to the server: at once, the newest only,
// and one at a time for each pod. Each is computed when it is sent, from the pod
// as the server has it, and refused if the server has another one by then: what
// watchers see is always one whole state that was.
type statusReporter struct {
	client *client
	logger hclog.Logger
	wake   chan struct{} // holds a token for each entry that may be sent
	// latest returns the pod as last seen, or nil; sent is called with the pod as
	// the server has it after a report.
	latest func(uid string) *corev1.Pod
	sent   func(*corev1.Pod)
	starts prometheus.Histogram // how long pods took to run

	mu      sync.Mutex
	pending map[types.UID]*statusEntry
	queue   []types.UID
	paces   *lru.Cache[types.UID, *rate.Limiter]
}

// statusEntry is what is to be said of one pod.
type statusEntry struct {
	report *podReport
	next   bool // report is newer than what is being sent
	queued bool // or will be, when its time has come
	busy   bool
	again  retry
	said   chan struct{} // closed when nothing is left to be said
}

func newStatusReporter(client *client, logger hclog.Logger) *statusReporter {
	return &statusReporter{client: client, logger: logger, wake: make(chan struct{}, 1), pending: map[types.UID]*statusEntry{},
		paces: newLimiters(), starts: newPodStarts(), latest: func(string) *corev1.Pod { return nil }, sent: func(*corev1.Pod) {}}
}

// base is the pod that the report's status replaces that of.
func (s *statusReporter) base(r *podReport) *corev1.Pod {
	if pod := s.latest(string(r.pod.UID)); pod != nil && !newer(r.pod, pod) {
		return pod
	}
	return r.pod
}

// set says how a pod does. It never blocks. The channel is closed once the server
// has been told, or has refused to hear it.
func (s *statusReporter) set(r *podReport) <-chan struct{} {
	old := &s.base(r).Status
	known := apiequality.Semantic.DeepEqual(*old, r.status(old))
	s.mu.Lock()
	defer s.mu.Unlock()
	uid := r.pod.UID
	e := s.pending[uid]
	if known && (e == nil || !e.busy) { // else what is being sent may change it
		if e != nil {
			s.forgetLocked(uid, e)
		}
		done := make(chan struct{})
		close(done)
		return done
	}
	if e == nil {
		e = &statusEntry{again: retry{base: 200 * time.Millisecond, limit: 10 * time.Second}, said: make(chan struct{})}
		s.pending[uid] = e
	}
	e.report, e.next = r, true
	if !e.busy {
		s.paceLocked(uid, e)
	}
	return e.said
}

func (s *statusReporter) forgetLocked(uid types.UID, e *statusEntry) {
	delete(s.pending, uid)
	close(e.said)
}

// paceLocked has the entry sent, at once unless that was done too often.
func (s *statusReporter) paceLocked(uid types.UID, e *statusEntry) {
	if !e.queued {
		s.enqueueLocked(uid, e, limiterOf(s.paces, uid, statusInterval, statusBurst).Reserve().Delay())
	}
}

func (s *statusReporter) enqueueLocked(uid types.UID, e *statusEntry, wait time.Duration) {
	e.queued = true
	if wait > 0 {
		time.AfterFunc(wait, func() {
			s.mu.Lock()
			defer s.mu.Unlock()
			s.enqueueLocked(uid, e, 0)
		})
		return
	}
	s.queue = append(s.queue, uid)
	kick(s.wake)
}

// run sends until ctx ends.
func (s *statusReporter) run(ctx context.Context) {
	var wg sync.WaitGroup
	defer wg.Wait()
	for range statusSenders {
		wg.Go(func() {
			for ctx.Err() == nil {
				guard(s.logger, "status", func() { s.sendNext(ctx) })
			}
		})
	}
}

// sendNext sends one status, or waits for one.
func (s *statusReporter) sendNext(ctx context.Context) {
	s.mu.Lock()
	if len(s.queue) == 0 {
		s.mu.Unlock()
		select {
		case <-s.wake:
		case <-ctx.Done():
		}
		return
	}
	uid := s.queue[0]
	s.queue = s.queue[1:]
	if len(s.queue) > 0 {
		kick(s.wake) // another sender takes the next
	}
	e := s.pending[uid]
	if e == nil || !e.next || e.busy {
		s.mu.Unlock()
		return
	}
	e.busy, e.next, e.queued = true, false, false
	report := e.report
	s.mu.Unlock()

	err := errors.New("panic")
	defer func() { s.finish(ctx, uid, e, err) }()
	err = s.send(ctx, report)
}

// finish decides what comes after an attempt. A failed report is due again
// after a pause, unless a newer one takes its place.
func (s *statusReporter) finish(ctx context.Context, uid types.UID, e *statusEntry, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e.busy = false
	name := e.report.pod.Namespace + "/" + e.report.pod.Name
	refused := apierrors.IsInvalid(err) || apierrors.IsForbidden(err)
	switch {
	case err == nil || apierrors.IsNotFound(err) || refused:
		if refused { // the next look at the pod says it anew, if the pod is still to run here
			s.logger.Warn("pod status update rejected", "pod", name, "error", err)
		}
		e.again.reset()
		if e.next {
			s.paceLocked(uid, e)
		} else {
			s.forgetLocked(uid, e)
		}
	case ctx.Err() == nil:
		s.logger.Log(e.again.level(), "pod status update failed, retrying", "pod", name, "error", err)
		e.next = true
		s.enqueueLocked(uid, e, e.again.next())
	}
}

// conflicts is how often a status is computed anew at once because somebody
// else has changed the pod; afterwards it waits as after any other failure.
const conflicts = 5

// send computes the status and patches the pod with it. The patch names the
// version that it was computed from, and the server refuses it for any other.
func (s *statusReporter) send(ctx context.Context, r *podReport) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	pod := s.base(r)
	for try := 1; ; try++ {
		status := r.status(&pod.Status)
		patch, err := statusPatch(pod, status)
		if err != nil || patch == nil {
			return err
		}
		updated, err := s.client.Pods(pod.Namespace).Patch(ctx, pod.Name, types.StrategicMergePatchType, patch, metav1.PatchOptions{}, "status")
		if err == nil {
			if status.Phase == corev1.PodRunning && pod.Status.Phase != corev1.PodRunning {
				s.starts.Observe(time.Since(r.startTime).Seconds())
			}
			s.sent(updated)
			return nil
		}
		if !apierrors.IsConflict(err) || try == conflicts {
			return err
		}
		found, err := s.client.Pods(pod.Namespace).Get(ctx, pod.Name, metav1.GetOptions{})
		if err != nil {
			return err
		}
		if found.UID != pod.UID { // the pod is gone, another has its name
			return apierrors.NewNotFound(corev1.Resource("pods"), pod.Name)
		}
		pod = found
	}
}

// statusPatch is the patch that gives exactly that version of the pod the
// status; nil if it has it.
func statusPatch(pod *corev1.Pod, status corev1.PodStatus) ([]byte, error) {
	if apiequality.Semantic.DeepEqual(pod.Status, status) {
		return nil, nil
	}
	before, err := json.Marshal(corev1.Pod{Status: pod.Status})
	if err != nil {
		return nil, fmt.Errorf("encode status: %w", err)
	}
	after := corev1.Pod{Status: status}
	after.UID, after.ResourceVersion = pod.UID, pod.ResourceVersion
	data, err := json.Marshal(after)
	if err != nil {
		return nil, fmt.Errorf("encode status: %w", err)
	}
	patch, err := strategicpatch.CreateTwoWayMergePatch(before, data, corev1.Pod{})
	if err != nil {
		return nil, fmt.Errorf("status patch: %w", err)
	}
	return patch, nil
}
