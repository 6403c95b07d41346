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
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/authn"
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

// serveImages serves the images of a node or of a namespace. No layer is buffered or goes through Raft.
// The response begins when the node is done, so the audit log has the outcome.
func (s *Server) serveImages(w http.ResponseWriter, r *http.Request, info request.Info) {
	if !needsEveryAgent(info.Query.Get(imported.ParamStep)) {
		r = r.WithContext(tunnel.UnlessAbsent(r.Context()))
	}
	handle := s.handleNodeImages
	if info.Kind.Resource == "namespaces" {
		handle = s.handleNamespaceImages
		info.Namespace = info.Name // a refusal then names the namespace in which the role is missing
	}
	if info.Verb == "create" && info.Query.Get(imported.ParamStep) == imported.StepExport {
		s.serveImageExport(w, r, info)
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

// needsEveryAgent reports whether a step waits for absent agents, because their images decide what a catalog keeps.
func needsEveryAgent(step string) bool {
	return step == imported.StepSend || step == imported.StepTag || step == imported.StepRestore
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

// authorizeImages authorizes and validates a request for the images of a node or of a namespace.
func (s *Server) authorizeImages(r *http.Request, info request.Info) (*fsm.View, error) {
	ctx, cancel := context.WithTimeout(r.Context(), s.cfg.RequestTimeout)
	defer cancel()
	view, err := s.readView(ctx, 0)
	if err != nil {
		return nil, err
	}
	if err := s.authz.Authorize(view, authn.FromContext(ctx), info); err != nil {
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

// handleNodeImages lists a node's imports, removes some, or streams an archive to its agent.
func (s *Server) handleNodeImages(w http.ResponseWriter, r *http.Request, info request.Info) (any, error) {
	if _, err := s.authorizeImages(r, info); err != nil {
		return nil, err
	}
	switch info.Verb {
	case "get":
		return s.namespaceImages.Held(r.Context(), info.Name)
	case "delete":
		return s.namespaceImages.RemoveFrom(r.Context(), info.Name, info.Query[wire.ImageParamName])
	}
	defer s.imports.Add(-1)
	if s.imports.Add(1) > maxImageImports {
		return nil, apierrors.NewTooManyRequests(fmt.Sprintf("this server already has %d image imports in flight", maxImageImports), 1)
	}
	var result wire.ImageImport
	err := s.receiveUpload(w, r, info, func(ctx context.Context, body io.Reader) (err error) {
		result, err = s.sendArchive(ctx, info.Name, body, r.ContentLength)
		return err
	})
	auditImages(w, result.Images)
	return result, err
}

type useUpload func(ctx context.Context, body io.Reader) error

// receiveUpload gives the request's body to use, with a size limit, a minimum rate and a timeout.
func (s *Server) receiveUpload(w http.ResponseWriter, r *http.Request, info request.Info, use useUpload) error {
	open, closeOpen := s.whileOpen(r, info)
	defer closeOpen()
	limited, stop := context.WithTimeoutCause(open, imageImportTimeout,
		apierrors.NewTimeoutError(fmt.Sprintf("the import took more than %v: import the archive on the node itself", imageImportTimeout), 0))
	defer stop()
	ctx, abort := context.WithCancelCause(limited)
	defer abort(nil)
	body := &upload{body: r.Body, timeout: s.cfg.RequestTimeout, abort: abort, stopReading: func() { stopReading(w, r) }}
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
func (s *Server) sendArchive(ctx context.Context, node string, archive io.Reader, size int64) (result wire.ImageImport, err error) {
	target := url.URL{Scheme: "http", Host: node, Path: wire.PathImages}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, target.String(), archive)
	if err != nil {
		return result, err
	}
	req.ContentLength = size
	resp, err := s.tunnel.Send(req)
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
