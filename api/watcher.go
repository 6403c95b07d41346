package api

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// watchBatch is how many events are read from the store at a time.
const watchBatch = 256

// watcher is one watch under way. It belongs to its request's goroutine.
type watcher struct {
	watchStart
	server    *Server
	selector  selector
	bookmarks bool // the client wants them
	broadcast bool // see isBroadcast
	resource  string
	changes   *fsm.Subscription
	// allowed is asked again before each change is sent, and at each bookmark, where
	// that may change during the watch; nil where it cannot.
	allowed func() error
	events  eventEncoder
	out     *watchWriter
	// outdated reports that the schema of a custom kind has changed; nil for other kinds. The old
	// schema would prune new fields from an event, and the client would resume behind that event.
	outdated func() bool
}

var errSchemaChanged = errors.New("the CustomResourceDefinition has changed")

// run sends the initial state and then every change. It returns nil at the
// watch's natural end; the context's deadline is one.
func (w *watcher) run(ctx context.Context) error {
	w.resource = w.selector.kind.GroupResource()
	w.changes = w.cursor.Subscribe(w.selector.topic(), resource.NodeOfPod)
	defer w.changes.Close()
	if err := w.sendInitial(); err != nil {
		return err
	}
	interval := w.server.cfg.BookmarkInterval
	bookmark := time.NewTicker(interval - interval/10 + rand.N(interval/5+1)) // spread out over the watches
	defer bookmark.Stop()
	stale := w.server.cfg.Serving().Done()
	for {
		if err := w.sendPending(w.broadcast); err != nil {
			return err
		}
		sent := time.Now()
		select {
		case <-w.changes.Ready():
			w.server.metrics.wakeups.Inc()
			if w.broadcast {
				w.collect(ctx, time.Since(sent))
			}
			w.server.cpu.pass()
		case <-bookmark.C:
			if err := w.check(); err != nil { // nothing may ever come that would ask
				return err
			}
			err := w.sendPending(true)
			if err != nil || w.server.ready() != nil { // a server that is left behind tells nothing new
				return err
			}
		case <-stale:
			return w.sendPending(true)
		case <-w.server.closed:
			return w.sendPending(true)
		case <-ctx.Done():
			if errors.Is(ctx.Err(), context.DeadlineExceeded) {
				return w.sendPending(true)
			}
			return ctx.Err()
		}
	}
}

// collect lets more changes arrive before the next write.
func (w *watcher) collect(ctx context.Context, quiet time.Duration) {
	if delay := batchDelay(w.changes.Subscribers(), quiet); delay > 0 {
		select {
		case <-time.After(delay):
		case <-w.server.closed:
		case <-ctx.Done():
		}
	}
}

// sendInitial sends the state that the watch starts with.
func (w *watcher) sendInitial() error {
	if w.broadcast {
		return w.sendBookmark(w.changes.Position(), false)
	}
	if w.initial == nil {
		return w.out.flush() // the header, so that the client knows that it watches
	}
	turn := w.out.turn
	defer turn.end()
	for o := range w.server.candidates(w.initial, w.selector, fsm.Key{}) {
		turn.goOn()
		ok, err := w.selector.matches(w.server.decoder, o)
		if err != nil {
			return w.fail(err)
		}
		if !ok {
			continue
		}
		if err := w.send(watch.Added, o, false); err != nil {
			return err
		}
	}
	revision := w.initial.Revision()
	w.initial = nil // it may be large, and it is old
	if w.announce {
		return w.sendBookmark(revision, true)
	}
	return w.out.flush()
}

// sendPending sends what the store has, then a bookmark if one is wanted, and flushes.
func (w *watcher) sendPending(bookmark bool) error {
	for {
		events, err := w.changes.Next(watchBatch)
		if err != nil {
			return w.fail(err)
		}
		if len(events) == 0 {
			if err := w.server.cfg.Store.Err(); err != nil {
				return w.fail(err)
			}
			if bookmark && w.bookmarks {
				return w.sendBookmark(w.changes.Position(), false)
			}
			return w.out.flush()
		}
		if w.outdated != nil && w.outdated() {
			return errors.Join(errSchemaChanged, w.out.flush())
		}
		if w.broadcast {
			events = coalesce(events)
		}
		for _, e := range events {
			if err := w.sendEvent(e); err != nil {
				return err
			}
		}
	}
}

// sendEvent sends one change as the watch's selection sees it: what comes into
// the selection is added, what leaves it is deleted, with its last state inside
// and the revision of the change.
func (w *watcher) sendEvent(e fsm.Event) error {
	if e.Object.Key.Resource != w.resource || !w.selector.hasKey(e.Object.Key) {
		return nil
	}
	was, is := e.Prev != nil, !e.Deleted
	var err error
	if was {
		if was, err = w.selector.matches(w.server.decoder, e.Prev); err != nil {
			return w.fail(err)
		}
	}
	if is {
		if is, err = w.selector.matches(w.server.decoder, e.Object); err != nil {
			return w.fail(err)
		}
	}
	switch {
	case was && is:
		return w.send(watch.Modified, e.Object, false)
	case is:
		return w.send(watch.Added, e.Object, false)
	case was && e.Deleted:
		return w.send(watch.Deleted, e.Object, false)
	case was:
		// Its revision is that of another state of the object, which the
		// caches hold: this one must not be looked up there.
		return w.send(watch.Deleted, storedVersion(e.Prev, e.Revision), true)
	}
	return nil
}

// check ends the watch of a client that may not see the objects any more.
func (w *watcher) check() error {
	if w.allowed == nil {
		return nil
	}
	if err := w.allowed(); err != nil {
		return w.fail(err)
	}
	return nil
}

func (w *watcher) send(event watch.EventType, o *fsm.Object, uncached bool) error {
	if err := w.check(); err != nil {
		return err
	}
	frame, err := w.events.object(w.out.next(), event, o, uncached)
	if err != nil {
		return w.fail(err)
	}
	w.server.metrics.events.Inc()
	return w.out.add(frame)
}

// sendBookmark tells the client up to where it has seen everything; initial
// marks the end of the initial state.
func (w *watcher) sendBookmark(revision uint64, initial bool) error {
	var annotations map[string]string
	switch {
	case initial:
		annotations = map[string]string{metav1.InitialEventsAnnotationKey: "true"}
	case w.broadcast:
		annotations = w.server.historyAt(revision)
	}
	frame, err := w.events.bookmark(w.out.next(), revision, annotations)
	if err != nil {
		return w.fail(err)
	}
	if err := w.out.add(frame); err != nil {
		return err
	}
	return w.out.flush()
}

// fail ends the watch with an ERROR event: 410 when it was left behind.
func (w *watcher) fail(err error) error {
	wire := err
	if errors.Is(err, fsm.ErrCompacted) {
		w.server.metrics.expired.Inc()
		wire = apierrors.NewResourceExpired(fmt.Sprintf("too old resource version: %d", w.changes.Position()))
	} else if toStatus(err).Code >= http.StatusInternalServerError { // not the end of what an agent may see
		w.server.logger.Warn("watch failed", "resource", w.selector.kind.GroupResource(), "error", err)
	}
	frame, encodeErr := w.events.failure(w.out.next(), toStatus(wire))
	if encodeErr != nil {
		return errors.Join(err, encodeErr)
	}
	if sendErr := w.out.add(frame); sendErr != nil {
		return sendErr
	}
	if sendErr := w.out.flush(); sendErr != nil {
		return sendErr
	}
	return err
}
