package api

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"
	apierrors "k8s.io/apimachinery/pkg/api/errors"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/shepherd-project/shepherd/api/internal/budget"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// watchBatch is how many events are read from the store at a time.
const watchBatch = 256

// watchConfig is what all watches of one server share.
type watchConfig struct {
	Source           *readSource
	BookmarkInterval time.Duration
	// Serving returns a context that ends when the replica's state may be stale.
	Serving func() context.Context
	// Ready is nil while the replica keeps up with the leader.
	Ready func() error
	// Closed is closed when the server shuts down.
	Closed    <-chan struct{}
	Turnstile turnstile
	Logger    hclog.Logger

	// Counters of events sent, of wakeups, and of watches that ended with 410.
	Events, Wakeups, Expired prometheus.Counter
}

// watchOptions describe one watch.
type watchOptions struct {
	Selector  selector
	Encoding  encoding
	Cursor    *fsm.Cursor
	Bookmarks bool // the client wants them
	Broadcast bool // see isBroadcast
	// MarkInitialEnd asks for a bookmark after the initial state.
	MarkInitialEnd bool
	// Authorize is called before each event and bookmark. It is nil if permissions cannot change.
	Authorize func() error
}

// watcher is one watch in flight. It belongs to its request's goroutine.
type watcher struct {
	cfg  *watchConfig
	opts watchOptions

	// initial is the state that is sent first, as additions; nil for none. held pays for it.
	initial *page
	held    *budget.Grant

	resource string
	changes  *fsm.Subscription
	reader   *reader
	events   eventEncoder
	conn     http.ResponseWriter
	out      *watchWriter
	// outdated reports that the schema of a custom kind has changed; nil for other kinds. The old
	// schema would prune new fields from an event, and the client would resume behind that event.
	outdated func() bool
}

// newWatcher returns a watcher that has sent nothing. The caller must call release.
func newWatcher(cfg *watchConfig, w http.ResponseWriter, rd *reader, opts watchOptions) *watcher {
	return &watcher{
		cfg: cfg, opts: opts, reader: rd, conn: w,
		events: eventEncoder{reader: rd, encoding: opts.Encoding, now: cfg.Source.Now},
		out:    newWatchWriter(w, cfg.Source.WriteTimeout, rd.turn, cfg.Source.Memory.spare.Pool, rd.payer),
	}
}

// serve sends events until the watch ends. A watch of custom objects also ends when its CRD changes.
func (w *watcher) serve(ctx context.Context) error {
	if def := w.reader.kind.Definition; def != nil {
		return definitionWatch{def, w.cfg.Source.Store, w.cfg.Source.Decoder}.run(ctx, w)
	}
	return w.run(ctx)
}

var errSchemaChanged = errors.New("the CustomResourceDefinition has changed")

// collectInitial selects the objects that the watch starts with. The view is not kept: a slow
// client would keep all of an old state in memory.
func (w *watcher) collectInitial(view *fsm.View) error {
	defer w.reader.turn.end()
	p, held, err := w.reader.pageToSend(view, listOptions{selector: w.opts.Selector}, fsm.Key{})
	w.initial, w.held = &p, held
	return err
}

// release returns the watch's memory.
func (w *watcher) release() {
	w.held.Release()
	w.out.release()
}

// run sends the initial state and then every change. It returns nil at the
// watch's natural end; the context's deadline is one.
func (w *watcher) run(ctx context.Context) error {
	w.resource = w.opts.Selector.kind.GroupResource()
	w.changes = w.opts.Cursor.Subscribe(w.opts.Selector.topic(), resource.NodeOfPod)
	defer w.changes.Close()
	if err := w.sendInitial(); err != nil {
		return err
	}
	interval := w.cfg.BookmarkInterval
	bookmark := time.NewTicker(interval - interval/10 + rand.N(interval/5+1)) // spread out over the watches
	defer bookmark.Stop()
	stale := w.cfg.Serving().Done()
	for {
		if err := w.sendPending(w.opts.Broadcast); err != nil {
			return err
		}
		sent := time.Now()
		select {
		case <-w.changes.Ready():
			w.cfg.Wakeups.Inc()
			if w.opts.Broadcast {
				w.collect(ctx, time.Since(sent))
			}
			w.cfg.Turnstile.pass()
		case <-bookmark.C:
			if err := w.check(); err != nil { // nothing may ever come that would ask
				return err
			}
			err := w.sendPending(true)
			if err != nil || w.cfg.Ready() != nil { // a server that is left behind tells nothing new
				return err
			}
		case <-stale:
			return w.sendPending(true)
		case <-w.cfg.Closed:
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
		case <-w.cfg.Closed:
		case <-ctx.Done():
		}
	}
}

// sendInitial sends the state that the watch starts with.
func (w *watcher) sendInitial() error {
	if w.opts.Broadcast {
		return w.sendBookmark(w.changes.Position(), false)
	}
	if w.initial == nil {
		return w.out.flush() // the header, so that the client knows that it watches
	}
	if err := w.sendAdded(*w.initial); err != nil {
		return err
	}
	revision := w.initial.revision
	w.held.Release()
	w.initial, w.held = nil, nil
	if w.opts.MarkInitialEnd {
		return w.sendBookmark(revision, true)
	}
	return w.out.flush()
}

func (w *watcher) sendAdded(p page) error {
	defer w.reader.pin(w.conn, p.revision, p.items)()
	defer w.reader.turn.end()
	var sendErr error
	err := w.reader.each(p.items, func(_ int, o *fsm.Object) error {
		sendErr = w.send(watch.Added, objectVersion{Object: o})
		return sendErr
	})
	if err != nil && sendErr == nil { // of a conversion webhook
		return w.fail(err)
	}
	return err
}

// sendPending sends what the store has, then a bookmark if one is wanted, and flushes.
func (w *watcher) sendPending(bookmark bool) error {
	for {
		events, err := w.changes.Next(watchBatch)
		if err != nil {
			return w.fail(err)
		}
		if len(events) == 0 {
			if err := w.cfg.Source.Store.Err(); err != nil {
				return w.fail(err)
			}
			if bookmark && w.opts.Bookmarks {
				return w.sendBookmark(w.changes.Position(), false)
			}
			return w.out.flush()
		}
		if w.outdated != nil && w.outdated() {
			return errors.Join(errSchemaChanged, w.out.flush())
		}
		if w.opts.Broadcast {
			events = coalesce(events)
		}
		if err := w.sendBatch(events); err != nil {
			return err
		}
	}
}

func (w *watcher) sendBatch(events []fsm.Event) error {
	var large []*fsm.Object
	for _, e := range events {
		for _, o := range []*fsm.Object{e.Prev, e.Object} {
			if o != nil && len(o.Data) >= resource.LargeObject {
				large = append(large, o)
			}
		}
	}
	defer w.reader.pin(w.conn, events[len(events)-1].Revision, large)()
	for _, e := range events {
		if err := w.sendEvent(e); err != nil {
			return err
		}
	}
	return nil
}

// sendEvent sends one change as the watch's selection sees it: what comes into
// the selection is added, what leaves it is deleted, with its last state inside
// and the revision of the change.
func (w *watcher) sendEvent(e fsm.Event) error {
	if e.Object.Key.Resource != w.resource || !w.opts.Selector.hasKey(e.Object.Key) {
		return nil
	}
	was, is := e.Prev != nil, !e.Deleted
	var err error
	if was {
		if was, err = w.reader.matches(w.opts.Selector, e.Prev); err != nil {
			return w.fail(err)
		}
	}
	if is {
		if is, err = w.reader.matches(w.opts.Selector, e.Object); err != nil {
			return w.fail(err)
		}
	}
	switch {
	case was && is:
		return w.send(watch.Modified, objectVersion{Object: e.Object})
	case is:
		return w.send(watch.Added, objectVersion{Object: e.Object})
	case was && e.Deleted:
		return w.send(watch.Deleted, objectVersion{Object: e.Object})
	case was:
		return w.send(watch.Deleted, objectVersion{Object: storedVersion(e.Prev, e.Revision), former: true})
	}
	return nil
}

// check ends the watch of a client that may not see the objects any more.
func (w *watcher) check() error {
	if w.opts.Authorize == nil {
		return nil
	}
	if err := w.opts.Authorize(); err != nil {
		return w.fail(err)
	}
	return nil
}

func (w *watcher) send(event watch.EventType, v objectVersion) error {
	if err := w.check(); err != nil {
		return err
	}
	body, g, err := w.events.object(v)
	if err != nil {
		return w.fail(err)
	}
	defer g.Release()
	w.cfg.Events.Inc()
	return w.add(event, body)
}

// add writes the frame around an encoded object, which other watches may share.
func (w *watcher) add(event watch.EventType, body []byte) error {
	head, tail := w.events.encoding.media.form.eventFrame(event, len(body))
	return w.out.add(head, body, tail)
}

// sendBookmark tells the client up to where it has seen everything; initial
// marks the end of the initial state.
func (w *watcher) sendBookmark(revision uint64, initial bool) error {
	var annotations map[string]string
	switch {
	case initial:
		annotations = map[string]string{metav1.InitialEventsAnnotationKey: "true"}
	case w.opts.Broadcast:
		annotations = historyAt(w.cfg.Source.Store, revision)
	}
	body, err := w.events.bookmark(revision, annotations)
	if err != nil {
		return w.fail(err)
	}
	if err := w.add(watch.Bookmark, body); err != nil {
		return err
	}
	return w.out.flush()
}

// fail ends the watch with an ERROR event: 410 when it was left behind.
func (w *watcher) fail(err error) error {
	wire := err
	if errors.Is(err, fsm.ErrCompacted) {
		w.cfg.Expired.Inc()
		wire = apierrors.NewResourceExpired(fmt.Sprintf("too old resource version: %d", w.changes.Position()))
	} else if toStatus(err).Code >= http.StatusInternalServerError { // not the end of what an agent may see
		w.cfg.Logger.Warn("watch failed", "resource", w.opts.Selector.kind.GroupResource(), "error", err)
	}
	body, encodeErr := w.events.failure(toStatus(wire))
	if encodeErr != nil {
		return errors.Join(err, encodeErr)
	}
	if sendErr := w.add(watch.Error, body); sendErr != nil {
		return sendErr
	}
	if sendErr := w.out.flush(); sendErr != nil {
		return sendErr
	}
	return err
}
