package volumes

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/api/volume/volumebackup"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/internal/routes"
)

const (
	maxRequest = 256 << 10
	// progressTimeout limits the wait for the leader. A status is useful without the progress.
	progressTimeout = 2 * time.Second
)

// Register adds the routes on the API port.
func (s *Service) Register(mux routes.Mux) {
	handle := func(pattern string, serve rpc.Handler) { mux.Handle(pattern, withStatus(serve)) }
	handle("GET "+volumebackup.PathTasks, s.forNode(s.serveTasks))
	handle("POST "+volumebackup.PathTasks, s.forNode(rpc.JSON(maxRequest, s.serveReport)))
	handle(volumebackup.PathRelay, s.forNode(s.serveRelay))
	handle("GET "+volumebackup.PathStatus, s.serveStatus)
	handle("GET "+volumebackup.PathCatalog, rpc.NoBody(s.serveCatalog))
	handle("POST "+volumebackup.PathNow, rpc.JSON(maxRequest, s.serveNow))
	handle("POST "+volumebackup.PathRestore, rpc.JSON(maxRequest, s.serveRestore))
	handle("POST "+volumebackup.PathForget, rpc.JSON(maxRequest, s.serveForget))
	handle("GET "+volumebackup.PathRead, s.serveRead)
}

// errUnavailable marks what another server might be able to do.
var errUnavailable = errors.New("the cluster is unavailable")

func statusOf(err error) int {
	_, refused := errors.AsType[refusal](err)
	switch {
	case refused, errors.Is(err, rpc.ErrUnreadable), errors.Is(err, rpc.ErrMalformed):
		return http.StatusUnprocessableEntity
	case errors.Is(err, errOver):
		return http.StatusGone
	case errors.Is(err, errBusy), errors.Is(err, errRecording):
		return http.StatusTooManyRequests
	case errors.Is(err, errUnavailable):
		return http.StatusServiceUnavailable
	}
	return http.StatusInternalServerError
}

// withStatus gives a handler's error its status.
func withStatus(serve rpc.Handler) rpc.Handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		w.Header().Set("Cache-Control", "no-store") // a task has a repository's password
		if err := serve(w, r); err != nil {
			return rpc.Errorf(statusOf(err), "%s", storedMessage(err.Error()))
		}
		return nil
	}
}

// forNode limits the requests that a node has in flight.
func (s *Service) forNode(serve rpc.Handler) rpc.Handler {
	return func(w http.ResponseWriter, r *http.Request) error {
		leave, err := s.slots.enter(routes.Caller(r))
		if err != nil {
			return err
		}
		defer leave()
		return serve(w, r)
	}
}

func (s *Service) readIndex(ctx context.Context) error {
	if err := s.cfg.Node.ReadIndex(ctx); err != nil {
		return fmt.Errorf("%w: %w", errUnavailable, err)
	}
	return nil
}

// currentWorld has all that was committed before.
func (s *Service) currentWorld(ctx context.Context) (*world, error) {
	if err := s.readIndex(ctx); err != nil {
		return nil, err
	}
	return s.world()
}

// serveTasks needs a read index even for an empty list, because a node stops a task that is not listed.
func (s *Service) serveTasks(w http.ResponseWriter, r *http.Request) error {
	node := routes.Caller(r)
	return s.serveWatched(w, r, watched{
		read:  func(context.Context) (any, error) { return s.listTasks(node) },
		await: func(ctx context.Context, after uint64) error { return s.awaitTasks(ctx, node, after) },
	})
}

func (s *Service) listTasks(node string) ([]volumebackup.Task, error) {
	list := []volumebackup.Task{}
	tasks, err := readTasks(s.cfg.Store.View(), node)
	if err != nil || len(tasks) == 0 {
		return list, err
	}
	world, err := s.world()
	if err != nil {
		return nil, err
	}
	for _, t := range tasks {
		if _, err := world.taskOf(node, t.ID); err == nil {
			list = append(list, t.forNode())
		} else if !errors.Is(err, errOver) {
			return nil, err
		}
	}
	return list, nil
}

// forNode leaves out the keys.
func (t *task) forNode() volumebackup.Task {
	out := volumebackup.Task{ID: t.ID, Kind: t.Kind, Set: t.Set}
	for _, v := range t.Volumes {
		out.Volumes = append(out.Volumes, volumebackup.Volume{
			Name: v.Name, Namespace: v.Namespace, Claim: v.Claim, Repository: volumebackup.PathRelay + t.ID + "/" + v.Name + "/",
			Password: t.Password, Snapshot: v.Snapshot, Bytes: t.Backup.Bytes,
		})
	}
	return out
}

func (s *Service) serveReport(r *http.Request, report volumebackup.Report) (meeting volumebackup.Meeting, err error) {
	err = s.forward(r.Context(), volumebackup.PathTasks, routes.Caller(r), report, &meeting)
	return meeting, err
}

func (s *Service) serveStatus(w http.ResponseWriter, r *http.Request) error {
	return s.serveWatched(w, r, watched{
		read:  func(ctx context.Context) (any, error) { return s.statusWithProgress(ctx) },
		await: func(ctx context.Context, after uint64) error { return s.cfg.Store.WaitRevision(ctx, after+1) },
	})
}

func (s *Service) statusWithProgress(ctx context.Context) (volumebackup.Status, error) {
	world, err := s.world()
	if err != nil {
		return volumebackup.Status{}, err
	}
	var progress map[string]volumebackup.Progress
	if len(world.tasks) > 0 {
		ctx, cancel := context.WithTimeout(ctx, progressTimeout)
		defer cancel()
		if err := s.forward(ctx, volumebackup.PathStatus, "", nil, &progress); err != nil {
			s.cfg.Logger.Debug("the progress of volume backups is unknown", "error", err)
		}
	}
	return world.status(progress)
}

// serveCatalog needs no quorum: the backups are wanted most when that is lost.
func (s *Service) serveCatalog(r *http.Request) ([]volumebackup.Backup, error) {
	view := s.cfg.Store.View()
	schedule, err := s.cfg.Schedule(view)
	if err != nil || schedule.Store == nil {
		return []volumebackup.Backup{}, err
	}
	return Catalog(r.Context(), view, schedule.Store, OwnerOfBackups(view, s.cfg.ClusterID))
}

func (s *Service) serveRestore(r *http.Request, req volumebackup.RestoreRequest) (restore volumebackup.Restore, _ error) {
	world, err := s.currentWorld(r.Context())
	if err != nil {
		return restore, err
	}
	src, err := s.findSource(r.Context(), world, req)
	if err != nil {
		return restore, err
	}
	err = s.forward(r.Context(), volumebackup.PathRestore, "", src, &restore)
	return restore, err
}

// forward has the leader handle a request, and returns its error as what it was there.
func (s *Service) forward(ctx context.Context, path, node string, in, out any) error {
	body, err := json.Marshal(in)
	if err != nil {
		return err
	}
	res, err := s.cfg.Node.Forward(ctx, &wire.Request{Method: http.MethodPost, Path: path, Node: node, Body: body})
	if err != nil {
		return fmt.Errorf("%w: %w", errUnavailable, err)
	}
	if res.Status == http.StatusOK {
		return json.Unmarshal(res.Body, out)
	}
	switch res.Status {
	case http.StatusUnprocessableEntity:
		return refusef("%s", rpc.LeaderMessage(res))
	case http.StatusGone:
		return errOver
	case http.StatusTooManyRequests:
		return errRecording
	}
	return errors.New(rpc.LeaderMessage(res))
}

// Handles reports whether HandleForwarded takes a request for this path.
func Handles(path string) bool {
	return path == volumebackup.PathTasks || strings.HasPrefix(path, volumebackup.PathStatus)
}

// HandleForwarded is the leader's half of a request. One that arrives twice causes at most one more backup.
func (s *Service) HandleForwarded(ctx context.Context, req *wire.Request) *wire.Response {
	var out any
	err := errConflict
	for range 3 {
		term, leading := s.cfg.Node.Leadership()
		if leading && errors.Is(err, errConflict) {
			out, err = s.asLeader(ctx, term, req)
		}
	}
	var body []byte
	if err == nil {
		body, err = json.Marshal(out)
	}
	switch {
	case errors.Is(err, errConflict):
		return &wire.Response{NotLeader: true} // the sender asks again
	case err != nil:
		return wire.Refusal(statusOf(err), err.Error())
	}
	return &wire.Response{Status: http.StatusOK, Body: body}
}

func (s *Service) asLeader(ctx context.Context, term uint64, req *wire.Request) (any, error) {
	switch req.Path {
	case volumebackup.PathTasks:
		var report volumebackup.Report
		if err := json.Unmarshal(req.Body, &report); err != nil {
			return nil, err
		}
		return s.receive(ctx, term, req.Node, report)
	case volumebackup.PathNow:
		var now volumebackup.NowRequest
		if err := json.Unmarshal(req.Body, &now); err != nil {
			return nil, err
		}
		return s.request(ctx, term, now)
	case volumebackup.PathRestore:
		var src source
		if err := json.Unmarshal(req.Body, &src); err != nil {
			return nil, err
		}
		return s.restore(ctx, term, &src)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	progress := map[string]volumebackup.Progress{}
	for id, c := range s.contacts {
		progress[id] = c.progress
	}
	return progress, nil
}
