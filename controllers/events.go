package controllers

import (
	"fmt"
	"hash/fnv"
	"strings"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource"
)

const (
	// eventRepeat is how often an event is renewed while its problem lasts. Otherwise
	// it would look old, and expire.
	eventRepeat = 5 * time.Minute
	// eventRenew is how often the text of such an event may change. It contains numbers
	// of nodes, which may change very often.
	eventRenew = 30 * time.Second
	// eventsApart is how many events of one kind a pass writes one by one. The rest is
	// counted on one more event.
	eventsApart = 10
)

// report is what a controller says about an object. The words are those that users of
// Kubernetes search for.
type report struct {
	source  string // "default-scheduler"
	reason  string // "Scheduled"
	message string
	warning bool
	count   int // how many equal ones it stands for; 0 means 1
}

// tell adds an event to the change that it tells of: both are applied, or neither. If
// the same event exists already, its count grows.
func (w *world) tell(c *change, about object, r report) {
	e := w.event(about, r)
	old, found, err := get[*corev1.Event](w, resEvents, e.Namespace, e.Name)
	switch {
	case err != nil:
		c.fail(err)
	case !found:
		w.createEvent(c, e)
	case old.Source == e.Source: // an event of another source is left alone
		c.update(old, again(old, e))
	}
}

// createEvent adds a new event, unless its namespace takes no new objects.
func (w *world) createEvent(c *change, e *corev1.Event) {
	if w.live(e.Namespace) {
		w.born(e)
		c.namespace(e.Namespace).create(e)
	}
}

// again returns the old event with a higher count and the new time.
func again(old, e *corev1.Event) *corev1.Event {
	updated := old.DeepCopy()
	updated.Message, updated.LastTimestamp = e.Message, e.LastTimestamp
	updated.Count += e.Count
	return updated
}

// trouble plans an event about a problem that keeps an object waiting. There is one
// event for each object and reason, and it is renewed from time to time. The change is
// empty if there is nothing new to say.
func (w *world) trouble(about object, r report) *change {
	r.warning = true
	return w.remind(about, r)
}

// remind is trouble for what is as it should be.
func (w *world) remind(about object, r report) *change {
	e := w.event(about, r)
	e.Name = w.event(about, report{source: r.source, reason: r.reason}).Name
	c := &change{blocked: true}
	old, found, err := get[*corev1.Event](w, resEvents, e.Namespace, e.Name)
	switch {
	case err != nil:
		c.fail(err)
	case !found:
		w.createEvent(c, e)
	case old.Source == e.Source: // an event of another source is left alone
		pause := eventRepeat
		if old.Message != e.Message {
			pause = eventRenew
		}
		if w.elapsed(old.LastTimestamp.Time) >= pause {
			c.update(old, again(old, e))
		}
	}
	return c
}

// event turns the report into an object. Its name is computed from its content, so that
// the same report has the same name. It begins with a zero: clients show the events of one
// second by their names, and what an agent then does with a pod has the time in its name.
func (w *world) event(about object, r report) *corev1.Event {
	ref := corev1.ObjectReference{Namespace: about.GetNamespace(), Name: about.GetName(), UID: about.GetUID(), ResourceVersion: about.GetResourceVersion()}
	if k := resource.ForObject(about); k != nil {
		ref.APIVersion, ref.Kind = k.GVK.ToAPIVersionAndKind()
	}
	if len(r.message) > maxEventMessage {
		r.message = strings.ToValidUTF8(r.message[:maxEventMessage], "")
	}
	sum := fnv.New64a()
	fmt.Fprintf(sum, "%s\x00%s\x00%s\x00%s", ref.UID, r.source, r.reason, r.message)
	e := &corev1.Event{
		ObjectMeta: metav1.ObjectMeta{Namespace: ref.Namespace,
			Name: fmt.Sprintf("%s.%016x", strings.TrimRight(ref.Name[:min(len(ref.Name), 200)], "-."), sum.Sum64()>>4)},
		InvolvedObject: ref, Reason: r.reason, Message: r.message, Type: corev1.EventTypeNormal,
		Source: corev1.EventSource{Component: r.source}, ReportingController: r.source,
		FirstTimestamp: w.stamp(), LastTimestamp: w.stamp(), Count: int32(max(r.count, 1)),
	}
	if e.Namespace == "" {
		e.Namespace = metav1.NamespaceDefault // Kubernetes keeps events about cluster-wide objects there
	}
	if r.warning {
		e.Type = corev1.EventTypeWarning
	}
	return e
}

// tellEach adds an event for each message: they are about several dependents of one
// object. If there are many, the rest is counted on one event.
func (w *world) tellEach(c *change, about object, r report, messages []string) {
	for i, message := range messages {
		r.message = message
		if i == eventsApart && len(messages) > eventsApart+1 {
			r.message, r.count = "(combined from similar events): "+message, len(messages)-eventsApart
			w.tell(c, about, r)
			return
		}
		w.tell(c, about, r)
	}
}
