package apiserver

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/authn"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/authz"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/fairqueue"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/imports"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/request"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/response"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/tunnel"
	"github.com/shepherd-project/shepherd/api/base/input"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	maxImageImports    = 16 // in flight at one server
	imageImportTimeout = 6 * time.Hour
	maxImportResponse  = 1 << 20
	maxAuditImages     = 4 << 10
)

// imageRoutes lists, imports, exports and removes the images of nodes and of namespaces, and limits those requests.
// It is safe for concurrent use.
type imageRoutes struct {
	cfg       *Config
	authz     *authz.Authorizer
	service   *imports.Service
	readView  func(ctx context.Context, revision uint64) (*fsm.View, error)
	whileOpen func(*http.Request, request.Info) (context.Context, context.CancelFunc)

	toNodes      atomic.Int32       // imports to nodes in flight
	ofNamespaces *fairqueue.Limiter // exports, and requests for the images of namespaces, in flight
}

func newImageRoutes(s *Server) *imageRoutes {
	cfg := &s.cfg
	service := &imports.Service{Store: cfg.Store, Decoder: cfg.Decoder, Consensus: cfg.Consensus, Agents: s.tunnel.Send, Logger: cfg.Logger}
	return &imageRoutes{
		cfg: cfg, authz: s.authz, service: service, readView: s.readView, whileOpen: s.whileOpen,
		ofNamespaces: fairqueue.NewLimiter(maxNamespaceImports),
	}
}

// serveImages serves the images of a node or of a namespace. No layer is buffered or goes through Raft.
// The response begins when the node is done, so the audit log has the outcome.
func (s *Server) serveImages(w http.ResponseWriter, r *http.Request, info request.Info) {
	if !needsEveryAgent(info) {
		r = r.WithContext(tunnel.UnlessAbsent(r.Context()))
	}
	handle := s.images.handleNode
	if info.Kind.Resource == "namespaces" {
		handle = s.images.handleNamespace
		info.Namespace = info.Name // a refusal then names the namespace in which the role is missing
	}
	if info.Verb == "create" && info.Query.Get(imported.ParamStep) == imported.StepExport {
		if err := s.images.export(w, r, info); err != nil {
			s.writeError(w, r, err)
		}
		return
	}
	result, err := handle(w, r, info)
	var body []byte
	if err == nil {
		body, err = json.Marshal(result)
	}
	if err != nil {
		s.writeError(w, r, err)
		return
	}
	s.writeBody(w, r, http.StatusOK, "application/json", body)
}

// needsEveryAgent reports whether a request waits for absent agents, which may only be restarting. The steps of a
// namespace's import and export do, because they leave out a silent node. A request for one node fails instead.
func needsEveryAgent(info request.Info) bool {
	return info.Kind.Resource == "namespaces" && info.Verb == "create"
}

func auditImages(w http.ResponseWriter, images []wire.ImportedImage) {
	var names []string
	for _, img := range images {
		names = append(names, img.Name+"@"+img.Digest)
	}
	if rec, ok := w.(*recorder); ok && len(names) > 0 {
		rec.annotations = map[string]string{"shepherd.io/images": input.Clip(strings.Join(names, ","), maxAuditImages)}
	}
}

// authorize authorizes and validates a request for the images of a node or of a namespace.
func (im *imageRoutes) authorize(r *http.Request, info request.Info) (*fsm.View, error) {
	ctx, cancel := context.WithTimeout(r.Context(), im.cfg.RequestTimeout)
	defer cancel()
	view, err := im.readView(ctx, 0)
	if err != nil {
		return nil, err
	}
	if err := im.authz.Authorize(view, authn.FromContext(ctx), info); err != nil {
		return nil, err
	}
	switch {
	case view.Get(fsm.Key{Resource: info.Kind.Resource, Name: info.Name}) == nil:
		return nil, apierrors.NewNotFound(info.GroupResource(), info.Name)
	case info.Query.Has("dryRun"):
		return nil, apierrors.NewBadRequest("an import or a removal of images has no dry run")
	case r.ContentLength > wire.MaxImageArchive:
		return nil, errArchiveTooLarge()
	}
	return view, nil
}

func errArchiveTooLarge() error {
	return apierrors.NewRequestEntityTooLargeError(fmt.Sprintf("the limit for an image archive is %d GiB: import it on the node itself", wire.MaxImageArchive>>30))
}

// handleNode lists a node's imports, removes some, or streams an archive to its agent.
func (im *imageRoutes) handleNode(w http.ResponseWriter, r *http.Request, info request.Info) (any, error) {
	if _, err := im.authorize(r, info); err != nil {
		return nil, err
	}
	switch info.Verb {
	case "get":
		return im.service.Held(r.Context(), info.Name)
	case "delete":
		return im.service.RemoveFrom(r.Context(), info.Name, info.Query[wire.ImageParamName])
	}
	defer im.toNodes.Add(-1)
	if im.toNodes.Add(1) > maxImageImports {
		return nil, apierrors.NewTooManyRequests(fmt.Sprintf("this server already has %d image imports in flight", maxImageImports), 1)
	}
	var result wire.ImageImport
	err := im.receiveUpload(w, r, info, func(ctx context.Context, body io.Reader) (err error) {
		result, err = im.sendArchive(ctx, info.Name, body, r.ContentLength)
		return err
	})
	auditImages(w, result.Images)
	return result, err
}

type useUpload func(ctx context.Context, body io.Reader) error

// receiveUpload gives the request's body to use, with a size limit, a minimum rate and a timeout.
func (im *imageRoutes) receiveUpload(w http.ResponseWriter, r *http.Request, info request.Info, use useUpload) error {
	open, closeOpen := im.whileOpen(r, info)
	defer closeOpen()
	limited, stop := context.WithTimeoutCause(open, imageImportTimeout,
		apierrors.NewTimeoutError(fmt.Sprintf("the import took more than %v: import the archive on the node itself", imageImportTimeout), 0))
	defer stop()
	ctx, abort := context.WithCancelCause(limited)
	defer abort(nil)
	body := &upload{body: r.Body, timeout: im.cfg.RequestTimeout, abort: abort, stopReading: func() { stopReading(w, r) }}
	body.stall = time.AfterFunc(body.timeout, func() {
		abort(apierrors.NewTimeoutError(fmt.Sprintf("less than %d KiB of the archive reached %s %s in %v", response.ChunkBytes>>10,
			info.Kind.Singular, info.Name, body.timeout), 0))
	})
	defer body.interrupt()
	defer context.AfterFunc(ctx, body.interrupt)()
	if err := use(ctx, body); err == nil || ctx.Err() == nil {
		return err
	}
	if reason := interruption(ctx); reason != nil { // the error only results from it
		return reason
	}
	return apierrors.NewServiceUnavailable("the import was interrupted: the server is shutting down, or your access has ended")
}

// sendArchive passes the size on, so that the node can refuse at once what cannot fit. It may be -1.
func (im *imageRoutes) sendArchive(ctx context.Context, node string, archive io.Reader, size int64) (result wire.ImageImport, err error) {
	target := url.URL{Scheme: "http", Host: node, Path: wire.PathImages}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, target.String(), archive)
	if err != nil {
		return result, err
	}
	req.ContentLength = size
	resp, err := im.service.Agents(req)
	if err != nil {
		return result, err
	}
	defer resp.Body.Close()
	if err := json.NewDecoder(io.LimitReader(resp.Body, maxImportResponse)).Decode(&result); err != nil {
		return result, tunnel.Unreachable(node, err)
	}
	return result, nil
}

// upload is a request body with a size limit and a minimum rate.
type upload struct {
	body        io.Reader
	timeout     time.Duration
	abort       context.CancelCauseFunc
	stopReading func()
	stall       *time.Timer
	read, timed int64 // bytes now, and when stall was last reset
	ended       sync.Once
}

func (u *upload) Read(p []byte) (int, error) {
	n, err := u.body.Read(p)
	switch u.read += int64(n); {
	case u.read > wire.MaxImageArchive:
		err = errArchiveTooLarge()
		u.abort(err)
	case err == io.EOF:
		u.ended.Do(func() { u.stall.Stop() }) // the node unpacks
	case u.read-u.timed >= response.ChunkBytes:
		u.timed = u.read
		u.stall.Reset(u.timeout)
	}
	return n, err
}

// interrupt ends a Read that waits for the client.
func (u *upload) interrupt() {
	u.ended.Do(func() {
		u.stall.Stop()
		u.stopReading()
	})
}
