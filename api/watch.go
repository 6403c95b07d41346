package api

import (
	"context"
	"errors"
	"math/rand/v2"
	"net/http"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/fsm"
)

// serveWatch streams the changes of a collection until the client goes away,
// its time is up, it falls behind, or the server closes or cannot serve.
func (s *Server) serveWatch(w http.ResponseWriter, r *http.Request, info requestInfo) {
	media, ok := negotiate(r.Header.Get("Accept"), shapesObject)
	if !ok || media.form == formYAML {
		s.writeError(w, r, errNotAcceptable(typeJSON+", "+typeProtobuf))
		return
	}
	e, err := encodingOf(media, info.Query)
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	e.pretty = false // an event is one line
	options, err := parseListOptions(info)
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	options.selector.limitToNode(identityFrom(r.Context()).Node)
	if s.cfg.Serving().Err() != nil { // a watch from a revision would otherwise begin, and stay silent
		if err := s.readIndex(r.Context()); err != nil {
			s.writeError(w, r, err)
			return
		}
	}
	broadcast := isBroadcast(identityFrom(r.Context()), options)
	if broadcast {
		if err := s.checkResume(r.Context(), options.revision); err != nil {
			s.writeError(w, r, err)
			return
		}
	}
	start, err := s.startWatch(r.Context(), options)
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	if err := s.authz.authorize(s.cfg.Store.View(), identityFrom(r.Context()), info); err != nil {
		s.writeError(w, r, err)
		return
	}
	rd := s.source.newReader(r, info.Kind)
	opts := watchOptions{
		Selector: options.selector, Encoding: e, Cursor: start.cursor,
		Bookmarks: options.AllowWatchBookmarks, Broadcast: broadcast, MarkInitialEnd: start.announce,
	}
	if id := identityFrom(r.Context()); !isAdmin(id) && (id.Node == "" || followsPods(info.Kind.GroupResource())) {
		opts.Authorize = func() error {
			if !s.isStillKnown(r) {
				return apierrors.NewUnauthorized("Unauthorized")
			}
			return s.authz.authorize(s.cfg.Store.View(), id, info)
		}
	}
	stream := newWatcher(&s.watch, w, rd, opts)
	defer stream.release()
	if start.initial != nil {
		if err := stream.collectInitial(start.initial); err != nil {
			s.writeError(w, r, err)
			return
		}
	}
	rd.begun()
	ctx, cancel := context.WithTimeout(r.Context(), s.watchDuration(options))
	defer cancel()
	w.Header().Set("Content-Type", media.form.streamType())
	w.WriteHeader(http.StatusOK)
	err = stream.serve(ctx)
	switch {
	case errors.Is(err, errSlowWatcher): // it also ends the request's context
		s.metrics.slow.Inc()
		s.logger.Debug("closed a watch whose client did not read", "path", r.URL.Path, "user", identityFrom(r.Context()).User)
		panic(http.ErrAbortHandler)
	case err != nil && r.Context().Err() == nil:
		s.logger.Debug("watch ended", "path", r.URL.Path, "error", err)
	}
}

// watchDuration is how long a watch lasts at most.
func (s *Server) watchDuration(o listOptions) time.Duration {
	if o.TimeoutSeconds != nil && *o.TimeoutSeconds > 0 {
		return time.Duration(min(*o.TimeoutSeconds, 24*60*60)) * time.Second
	}
	return s.cfg.WatchMin + rand.N(s.cfg.WatchMax-s.cfg.WatchMin+1)
}

// watchStart is where a watch begins.
type watchStart struct {
	cursor *fsm.Cursor
	// initial is the state that is sent first, as additions; nil for none.
	initial *fsm.View
	// announce: the end of the initial state is marked by a bookmark.
	announce bool
}

// startWatch finds the beginning of a watch: a revision to go on from, or the
// present state with what follows it.
func (s *Server) startWatch(ctx context.Context, o listOptions) (watchStart, error) {
	asked := o.SendInitialEvents != nil && *o.SendInitialEvents
	refused := o.SendInitialEvents != nil && !*o.SendInitialEvents
	if o.revision != 0 && !asked {
		if err := s.waitRevision(ctx, o.revision); err != nil {
			return watchStart{}, err
		}
		cursor, err := s.cfg.Store.Cursor(o.revision)
		if err != nil {
			return watchStart{}, s.storeError(err, o.revision)
		}
		return watchStart{cursor: cursor}, nil
	}
	for {
		view, err := s.readView(ctx, o.revision)
		if err != nil {
			return watchStart{}, err
		}
		cursor, err := s.cfg.Store.Cursor(view.Revision())
		if errors.Is(err, fsm.ErrCompacted) && ctx.Err() == nil {
			continue // a snapshot was installed, or a burst passed by, in between
		}
		if err != nil {
			return watchStart{}, s.storeError(err, view.Revision())
		}
		start := watchStart{cursor: cursor, announce: asked && o.AllowWatchBookmarks}
		if !refused {
			start.initial = view
		}
		return start, nil
	}
}
