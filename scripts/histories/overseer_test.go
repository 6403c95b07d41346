package histories

import (
	"context"
	"errors"
	"sync"
	"testing"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// overseer keeps an eye on the controllers of each server: on who
// is at work in which term, and on every change that any server applies.
type overseer struct {
	t       testing.TB
	decoder *resource.Decoder

	mu      sync.Mutex
	working map[uint64]*running // by term
	events  map[uint64]fsm.Event
}

func newOverseer(t testing.TB) *overseer {
	return &overseer{t: t, decoder: resource.NewDecoder(16 << 20), working: map[uint64]*running{}, events: map[uint64]fsm.Event{}}
}

// accompany runs beside a server.
func (o *overseer) accompany(up *running) {
	work := func(cmd fsm.Command) { o.atWork(cmd.Term, up) }
	up.controls.Store(&work)
	o.watch(up)
}

// atWork notes that a server's controllers act in a term.
func (o *overseer) atWork(term uint64, up *running) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if other, ok := o.working[term]; ok && other != up {
		o.t.Errorf("the controllers of %s and of %s are at work in term %d", other.Node().Name(), up.Node().Name(), term)
	}
	o.working[term] = up
}

// watch collects what the server applies while it runs.
func (o *overseer) watch(up *running) {
	ctx, cancel := context.WithCancel(context.Background())
	defer cancel()
	stopped := make(chan struct{})
	defer func() { <-stopped }()
	go func() { <-up.stopCh; cancel(); close(stopped) }()
	for {
		err := o.collect(ctx, up.Store())
		switch {
		case ctx.Err() != nil:
			return
		case !errors.Is(err, fsm.ErrCompacted): // it was given a snapshot; others have seen what it skipped
			o.t.Errorf("%s: %v", up.Node().Name(), err)
			<-ctx.Done()
		}
	}
}

func (o *overseer) collect(ctx context.Context, store *fsm.Store) error {
	cursor, err := store.Cursor(store.View().Revision())
	for err == nil {
		var events []fsm.Event
		if events, err = cursor.Next(100); len(events) == 0 && err == nil {
			err = cursor.Wait(ctx)
		}
		o.mu.Lock()
		for _, e := range events {
			o.events[e.Revision] = e
		}
		o.mu.Unlock()
	}
	return err
}
