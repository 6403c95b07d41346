package volumes

import (
	"context"
	"encoding/json"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/api/base/backoff"
	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/fsm"
)

// watchPause is the pause between two values of a watch, as a multiple of the time that the last one took.
// So a watch takes a small part of a core, however much changes.
const watchPause = 10

// watched is a value that follows from the replicated state.
type watched struct {
	read func(context.Context) (any, error)
	// await returns nil when the value may have changed after a revision.
	await func(ctx context.Context, after uint64) error
}

// serveWatched responds with the value, and implements volumebackup.ParamWatch.
//
// Invariant: the first value follows a read index, and no value is older than the one before it.
func (s *Service) serveWatched(w http.ResponseWriter, r *http.Request, v watched) error {
	if err := s.readIndex(r.Context()); err != nil {
		return err
	}
	revision, began := s.cfg.Store.View().Revision(), time.Now()
	value, err := v.read(r.Context())
	if err != nil {
		return err
	}
	if err := rpc.Respond(w, http.StatusOK, value); err != nil {
		return err
	}
	if !r.URL.Query().Has(volumebackup.ParamWatch) {
		return nil
	}
	ctx, cancel := context.WithTimeout(r.Context(), volumebackup.WatchDuration)
	defer cancel()
	defer context.AfterFunc(s.running, cancel)()
	for err == nil {
		pause := watchPause * time.Since(began)
		if err = http.NewResponseController(w).Flush(); err != nil {
			break
		}
		if !backoff.Sleep(ctx, pause) || v.await(ctx, revision) != nil {
			return nil // the client asks again
		}
		revision, began = s.cfg.Store.View().Revision(), time.Now()
		if value, err = v.read(r.Context()); err == nil {
			err = json.NewEncoder(w).Encode(value)
		}
	}
	// The status has been sent. If the error lasts, the client's next request gets it.
	s.cfg.Logger.Debug("a watch of volume backups ended early", "path", r.URL.Path, "error", err)
	return nil
}

func nodeOfTask(o *fsm.Object) string {
	node, _, _ := strings.Cut(o.Key.Name, "/")
	return node
}

// awaitTasks returns nil when a task of the node has changed after a revision. No other change wakes it.
func (s *Service) awaitTasks(ctx context.Context, node string, after uint64) error {
	cursor, err := s.cfg.Store.Cursor(after)
	if err != nil {
		return err
	}
	subscription := cursor.Subscribe(fsm.Topic{Resource: taskResource, Partition: node}, nodeOfTask)
	defer subscription.Close()
	isOwn := func(e fsm.Event) bool { return e.Object.Key.Resource == taskResource && nodeOfTask(e.Object) == node }
	for s.cfg.Store.Err() == nil {
		select {
		case <-subscription.Ready():
		case <-ctx.Done():
			return ctx.Err()
		}
		events, err := subscription.Next(256)
		if err != nil || slices.ContainsFunc(events, isOwn) {
			return err
		}
	}
	return s.cfg.Store.Err()
}
