package controllers

import (
	"context"
	"errors"
	"time"

	"github.com/shepherd-project/shepherd/api/base/backoff"
	"github.com/shepherd-project/shepherd/api/base/loop"
	"github.com/shepherd-project/shepherd/fsm"
)

// pollInterval is how often an input from outside the store is checked.
const pollInterval = 250 * time.Millisecond

// maxSkipped is how many changes of other resources a loop sleeps through. Otherwise each write would wake all loops.
const maxSkipped = 64

// kickSources returns the functions that send kicks. Their starting points are read here, before the first
// reconcile reads the state, so that no change is missed between the two.
func (l *Loop) kickSources(kick chan<- struct{}) []func(context.Context) {
	var sources []func(context.Context)
	if l.store != nil {
		cursor, err := l.store.Cursor(l.store.View().Revision())
		sources = append(sources, func(ctx context.Context) { l.kickOnChanges(ctx, cursor, err, kick) })
	}
	if l.external != nil {
		seen := l.external()
		sources = append(sources, func(ctx context.Context) { l.poll(ctx, seen, kick) })
	}
	if l.beside != nil {
		sources = append(sources, func(ctx context.Context) { l.beside(ctx, func() { loop.Wake(kick) }) })
	}
	return sources
}

// kickOnChanges sends a kick whenever a watched object changes, until the context ends. err is the
// error of opening the cursor.
func (l *Loop) kickOnChanges(ctx context.Context, cursor *fsm.Cursor, err error, kick chan<- struct{}) {
	for {
		if err == nil {
			err = l.follow(ctx, cursor, kick)
		}
		if ctx.Err() != nil {
			return
		}
		if !errors.Is(err, fsm.ErrCompacted) {
			// The store has halted. The loop goes on with its period alone.
			l.logger.Warn("cannot watch for changes", "name", l.name, "error", err)
			return
		}
		cursor, err = l.store.Cursor(l.store.View().Revision())
		loop.Wake(kick) // some changes were missed: the next reconcile sees them
	}
}

// poll sends a kick whenever the external input changes, until the context ends. It checks at
// multiples of the interval, when the server's pings wake it anyway.
func (l *Loop) poll(ctx context.Context, seen string, kick chan<- struct{}) {
	for backoff.Sleep(ctx, pollInterval-time.Duration(time.Now().UnixNano())%pollInterval) {
		if now := l.external(); now != seen {
			seen = now
			loop.Wake(kick)
		}
	}
}

// follow sends a kick for watched events, and returns the error that ended it.
func (l *Loop) follow(ctx context.Context, cursor *fsm.Cursor, kick chan<- struct{}) error {
	isUrgent := func(resource string) bool { return l.changes.MayKick(resource) || resource == fsm.StepsKey.Resource }
	for {
		if err := cursor.WaitFor(ctx, isUrgent, maxSkipped); err != nil {
			return err
		}
		events, err := cursor.Next(256)
		if err != nil {
			return err
		}
		for i := range events {
			if l.changes.IsKick(events[i]) || events[i].Object.Key == fsm.StepsKey { // a step of the cluster time moves deadlines
				loop.Wake(kick)
				break
			}
		}
	}
}
