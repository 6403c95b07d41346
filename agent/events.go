package agent

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	lru "github.com/hashicorp/golang-lru/v2"
	"golang.org/x/time/rate"
	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"
)

const (
	// eventQueue is how many events wait at most; further ones are dropped, since
	// nothing may wait for an event to be written.
	eventQueue = 1024
	// A pod may cause eventBurst writes of events at once, and then one in each
	// eventInterval. Further events are counted and told with the next write.
	eventBurst    = 25
	eventInterval = time.Minute
	// maxEventMessage is in bytes: some of it is what a container has said.
	maxEventMessage = 1024
)

// recorder writes events about pods, and about Services whose addresses the node should
// have. What happens again is counted on the event that says the same. Its methods event
// and about never block.
type recorder struct {
	client *client
	node   string
	logger hclog.Logger
	queue  chan *eventSeries
	limit  *rate.Limiter // of all pods together

	mu      sync.Mutex
	series  *lru.Cache[string, *eventSeries]
	budgets *lru.Cache[types.UID, *rate.Limiter]
	last    int64 // the time in the name of the latest event
}

// eventSeries is one event as it is to be on the server. Its fields are guarded
// by the recorder's mutex.
type eventSeries struct {
	event  *corev1.Event
	stored bool // the server has it, perhaps with a lower count
	queued bool
}

func newRecorder(client *client, node string, logger hclog.Logger) (*recorder, error) {
	r := &recorder{client: client, node: node, logger: logger, queue: make(chan *eventSeries, eventQueue), limit: rate.NewLimiter(10, 50), budgets: newLimiters()}
	var err error
	if r.series, err = lru.New[string, *eventSeries](eventQueue); err != nil {
		return nil, fmt.Errorf("events: %w", err)
	}
	return r, nil
}

// event reports something about a pod, or about one of its containers.
func (r *recorder) event(pod *corev1.Pod, container, kind, reason, format string, args ...any) {
	r.about(corev1.ObjectReference{Kind: "Pod", APIVersion: "v1", Namespace: pod.Namespace, Name: pod.Name, UID: pod.UID,
		ResourceVersion: pod.ResourceVersion, FieldPath: fieldPath(pod, container)}, kind, reason, fmt.Sprintf(format, args...))
}

// about reports something about any object.
func (r *recorder) about(ref corev1.ObjectReference, kind, reason, message string) {
	message = strings.ToValidUTF8(message, "?")
	if len(message) > maxEventMessage {
		message = strings.ToValidUTF8(message[:maxEventMessage-3], "") + "..."
	}
	now := metav1.NewTime(time.Now().Truncate(time.Second))
	r.mu.Lock()
	defer r.mu.Unlock()
	key := fmt.Sprintf("%s\x00%s\x00%s\x00%s", ref.UID, ref.FieldPath, reason, message)
	s, ok := r.series.Get(key)
	if !ok {
		s = &eventSeries{event: &corev1.Event{
			ObjectMeta:     metav1.ObjectMeta{Namespace: cmp.Or(ref.Namespace, metav1.NamespaceDefault), Name: r.nameLocked(ref.Name)},
			InvolvedObject: ref,
			Type:           kind, Reason: reason, Message: message,
			Source:              corev1.EventSource{Component: "kubelet", Host: r.node},
			ReportingController: "kubelet", ReportingInstance: r.node,
			FirstTimestamp: now,
		}}
		r.series.Add(key, s)
	}
	s.event.Count++
	s.event.LastTimestamp = now
	budget := limiterOf(r.budgets, ref.UID, eventInterval, eventBurst)
	if s.queued || ok && budget.Tokens() < eventBurst/2 || !budget.Allow() { // repetitions leave half of it for news
		return
	}
	select {
	case r.queue <- s:
		s.queued = true
	default:
		r.logger.Debug("event dropped", "about", ref.Namespace+"/"+ref.Name, "reason", reason)
	}
}

// nameLocked gives an event a name that is after those of earlier ones. Events have times in
// whole seconds, and clients show those of one second by their names.
func (r *recorder) nameLocked(about string) string {
	r.last = max(r.last+1, time.Now().UnixNano())
	return fmt.Sprintf("%s.%016x", about, r.last)
}

// fieldPath is where in the pod's object the container is; "" for the pod.
func fieldPath(pod *corev1.Pod, container string) string {
	if container == "" {
		return ""
	}
	list := "containers"
	if slices.ContainsFunc(pod.Spec.InitContainers, func(c corev1.Container) bool { return c.Name == container }) {
		list = "initContainers"
	}
	return fmt.Sprintf("spec.%s{%s}", list, container)
}

// run writes events until ctx ends. While the servers are away or ask for
// patience, events wait and are counted.
func (r *recorder) run(ctx context.Context) {
	for {
		select {
		case s := <-r.queue:
			guard(r.logger, "events", func() { r.deliver(ctx, s) })
		case <-ctx.Done():
			return
		}
	}
}

// deliver writes one event, however often that takes, unless it is refused.
func (r *recorder) deliver(ctx context.Context, s *eventSeries) {
	again := retry{base: 500 * time.Millisecond, limit: 30 * time.Second}
	for r.limit.Wait(ctx) == nil {
		err := r.write(ctx, s)
		if err == nil || ctx.Err() != nil {
			return
		}
		if code := apierrors.ReasonForError(err); code != metav1.StatusReasonUnknown && !passing(err) {
			r.logger.Debug("event refused", "error", err)
			return
		}
		wait := again.next()
		if seconds, ok := apierrors.SuggestsClientDelay(err); ok {
			wait = max(wait, time.Duration(seconds)*time.Second)
		}
		r.logger.Debug("event not written, retrying", "after", wait, "error", err)
		pause(ctx, wait)
	}
}

// passing says whether a server's refusal is about the moment, not the request.
func passing(err error) bool {
	return apierrors.IsTooManyRequests(err) || apierrors.IsServiceUnavailable(err) || apierrors.IsTimeout(err) || apierrors.IsServerTimeout(err)
}

// write creates the event, or brings the one on the server up to date.
func (r *recorder) write(ctx context.Context, s *eventSeries) error {
	ctx, cancel := context.WithTimeout(ctx, callTimeout)
	defer cancel()
	r.mu.Lock()
	s.queued = false // what happens from here on needs another write
	e, stored := s.event.DeepCopy(), s.stored
	r.mu.Unlock()
	if stored {
		patch, err := json.Marshal(map[string]any{"count": e.Count, "lastTimestamp": e.LastTimestamp})
		if err != nil {
			return err
		}
		err = r.client.patchEvent(ctx, e, patch)
		if !apierrors.IsNotFound(err) {
			return err
		}
		r.mu.Lock()
		e.Name = r.nameLocked(e.InvolvedObject.Name) // it has expired: begin anew
		r.mu.Unlock()
	}
	if err := r.client.createEvent(ctx, e); err != nil && !apierrors.IsAlreadyExists(err) { // an answer was lost
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	s.event.Name, s.stored = e.Name, true
	return nil
}
