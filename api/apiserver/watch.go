package apiserver

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"time"

	"github.com/gorilla/websocket"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/apistatus"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/authn"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/codec"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/connect"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/nodeauth"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/request"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/response"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/watcher"
	"github.com/shepherd-project/shepherd/fsm"
)

// serveWatch streams the changes of a collection until the client goes away,
// its time is up, it falls behind, or the server closes or cannot serve. A watch over a WebSocket
// differs only in its framing.
func (s *Server) serveWatch(w http.ResponseWriter, r *http.Request, info request.Info) {
	media, ok := codec.Negotiate(r.Header.Get("Accept"), codec.ObjectShapes)
	if !ok || media.Format == codec.YAML {
		s.writeError(w, r, apistatus.NotAcceptable(codec.TypeJSON+", "+codec.TypeProtobuf))
		return
	}
	e, err := codec.NewEncoding(media, info.Query)
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	e.Pretty = false // an event is one line
	options, err := request.ParseListOptions(info)
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	options.Selector.LimitToNode(authn.FromContext(r.Context()).Node)
	if s.cfg.Serving().Err() != nil { // a watch from a revision would otherwise begin, and stay silent
		if err := s.readIndex(r.Context()); err != nil {
			s.writeError(w, r, err)
			return
		}
	}
	broadcast := watcher.IsBroadcast(authn.FromContext(r.Context()), options)
	if broadcast {
		if err := s.checkResume(r.Context(), options.Revision); err != nil {
			s.writeError(w, r, err)
			return
		}
	}
	start, err := s.startWatch(r.Context(), options)
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	if err := s.authz.Authorize(s.cfg.Store.View(), authn.FromContext(r.Context()), info); err != nil {
		s.writeError(w, r, err)
		return
	}
	rd := s.source.NewReader(r, info.Kind)
	opts := watcher.Options{
		Selector: options.Selector, Encoding: e, Cursor: start.cursor,
		Bookmarks: options.AllowWatchBookmarks, Broadcast: broadcast, MarkInitialEnd: start.markInitialEnd,
	}
	id := authn.FromContext(r.Context())
	mayLosePermission := !id.IsAdmin() && (id.Node == "" || nodeauth.DependsOnPods(info.Kind.GroupResource()))
	if mayLosePermission || id.UsesToken() {
		opts.Authorize = func() error {
			if s.isRevoked(r) {
				return apierrors.NewUnauthorized("Unauthorized")
			}
			return s.authz.Authorize(s.cfg.Store.View(), id, info)
		}
	}
	var socket *response.Socket
	out := w
	if connect.IsWebSocket(r) {
		socket = response.NewSocket(w, media.Format == codec.JSON)
		out = socket
	}
	stream := watcher.New(&s.watch, out, rd, opts)
	defer stream.Release()
	if start.initial != nil {
		if err := stream.CollectInitial(start.initial); err != nil {
			s.writeError(w, r, err)
			return
		}
	}
	rd.Detach()
	ctx, cancel := context.WithTimeout(r.Context(), s.watchDuration(options))
	defer cancel()
	w.Header().Set("Content-Type", media.Format.StreamType())
	if socket == nil {
		w.WriteHeader(http.StatusOK)
	} else if err := socket.Open(r, connect.WatchProtocol(r), cancel); err != nil {
		s.logger.Debug("watch over a WebSocket", "path", r.URL.Path, "error", err)
		return
	} else {
		defer socket.Close()
	}
	if start.expired {
		err = stream.Expire(options.Revision)
	} else {
		err = stream.Run(ctx)
	}
	switch {
	case errors.Is(err, response.ErrSlowWatcher): // it also ends the request's context
		s.metrics.slow.Inc()
		s.logger.Debug("closed a watch whose client did not read", "path", r.URL.Path, "user", authn.FromContext(r.Context()).User)
		panic(http.ErrAbortHandler)
	case err != nil && !errors.Is(ctx.Err(), context.Canceled):
		s.logger.Debug("watch ended", "path", r.URL.Path, "error", err)
	}
	if socket != nil {
		socket.End(websocket.CloseNormalClosure, "", s.cfg.WatchWriteTimeout)
	}
}

// watchDuration is how long a watch lasts at most.
func (s *Server) watchDuration(o request.ListOptions) time.Duration {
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
	// markInitialEnd: the end of the initial state is marked by a bookmark.
	markInitialEnd bool
	// expired: the requested revision is compacted, and there is no cursor.
	expired bool
}

// startWatch finds the beginning of a watch: a revision to go on from, or the
// present state with what follows it.
func (s *Server) startWatch(ctx context.Context, o request.ListOptions) (watchStart, error) {
	asked := o.SendInitialEvents != nil && *o.SendInitialEvents
	refused := o.SendInitialEvents != nil && !*o.SendInitialEvents
	if o.Revision != 0 && !asked {
		if err := s.waitRevision(ctx, o.Revision); err != nil {
			return watchStart{}, err
		}
		cursor, err := s.cfg.Store.Cursor(o.Revision)
		if errors.Is(err, fsm.ErrCompacted) {
			return watchStart{expired: true}, nil
		}
		if err != nil {
			return watchStart{}, s.storeError(err, o.Revision)
		}
		return watchStart{cursor: cursor}, nil
	}
	for {
		view, err := s.readView(ctx, o.Revision)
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
		start := watchStart{cursor: cursor, markInitialEnd: asked && o.AllowWatchBookmarks}
		if !refused {
			start.initial = view
		}
		return start, nil
	}
}

// checkResume makes sure that a watch which has caught up with this server is not stale.
func (s *Server) checkResume(ctx context.Context, revision uint64) error {
	view, err := s.readView(ctx, 0)
	if err == nil && view.Revision() < revision {
		return apierrors.NewResourceExpired(fmt.Sprintf("resource version %d is newer than the cluster's, %d: list again", revision, view.Revision()))
	}
	return err
}
