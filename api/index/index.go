// Package index is an inverted index of the state: it finds objects by node, owner, label or
// reference without a scan, and keeps the sums that the scheduler and quotas need.
//
// It is derived. Nothing of it is in the log or in a Raft snapshot, and every server keeps its
// own, so a new leader starts warm. It holds hashes, keys and counters, not decoded objects.
// Its trees are copied on write: a Snapshot belongs to one fsm.View and is read without a lock.
package index

import (
	"context"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// batchDelay is how long Run lets changes collect. An object that changes several times in a
// batch is decoded once, as is a new pod that gets its node in that time. Readers do not wait for the delay.
const batchDelay = 500 * time.Millisecond

// Index follows a store. It is safe for concurrent use.
type Index struct {
	store  *fsm.Store
	latest atomic.Pointer[Snapshot]

	mu     sync.Mutex
	writer *writer
	cursor *fsm.Cursor // at the revision of latest; nil if the store gave none
}

// New returns an index of the store. It does its work in Current.
func New(store *fsm.Store) *Index { return &Index{store: store, writer: newWriter()} }

// Build indexes one view from scratch.
func Build(view *fsm.View) *Snapshot {
	w := newWriter()
	w.diff(nil, view)
	return w.snapshot(view)
}

// Current returns a snapshot that is at least as new as the store's view at the time of the
// call. It first indexes what has changed since the last call.
func (x *Index) Current() *Snapshot { return x.CurrentWith(uncached) }

// uncached decodes for a server that runs no controllers, and would not read the objects again.
var uncached = resource.NewDecoder(0)

// CurrentWith is Current for a caller that goes on to read the changed objects through a decoder.
// They are then decoded only once.
func (x *Index) CurrentWith(decoder *resource.Decoder) *Snapshot {
	if s := x.latest.Load(); s != nil && s.view == x.store.View() {
		return s
	}
	x.mu.Lock()
	defer x.mu.Unlock()
	var from *fsm.View
	view := x.store.View()
	if s := x.latest.Load(); s != nil {
		if from = s.view; from == view {
			return s
		}
	}
	if !x.followLocked(from, view, decoder) {
		view = x.reopenLocked()
		x.writer.diff(from, view)
	}
	s := x.writer.snapshot(view)
	x.latest.Store(s)
	return s
}

// followLocked indexes the events between two views. It reports false if they are gone.
func (x *Index) followLocked(from, to *fsm.View, decoder *resource.Decoder) bool {
	if x.cursor == nil || to.Epoch() != from.Epoch() || to.Revision() < from.Revision() {
		return false
	}
	events, err := x.cursor.Next(int(to.Revision() - from.Revision()))
	if err != nil {
		return false
	}
	for _, e := range events {
		if !indexed(e.Object.Key) {
			continue
		}
		if now := to.Get(e.Object.Key); now == nil || now.Modified == e.Revision {
			x.writer.set(e.Object.Key, now, decoder)
		}
	}
	return true
}

// reopenLocked opens a cursor at the newest view, and returns that view.
func (x *Index) reopenLocked() *fsm.View {
	view := x.store.View()
	cursor, err := x.store.Cursor(view.Revision())
	if x.cursor = cursor; err != nil || x.store.View() != view {
		x.cursor = nil // a snapshot may have been installed in between: compare views again next time
	}
	return view
}

// Run keeps the index warm until stopCh is closed, so that no call of Current has much to do.
func (x *Index) Run(stopCh <-chan struct{}) {
	ctx, cancel := context.WithCancel(context.Background())
	var stopper sync.WaitGroup
	defer stopper.Wait()
	stopper.Go(func() { <-stopCh; cancel() })
	for {
		// A store that has halted reports that itself, and its last view stays indexed.
		_ = x.store.WaitRevision(ctx, x.Current().view.Revision()+1)
		select {
		case <-stopCh:
			return
		case <-time.After(batchDelay):
		}
	}
}
