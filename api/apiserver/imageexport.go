package apiserver

import (
	"encoding/json"
	"io"
	"net/http"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/imports"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/request"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
)

// serveImageExport serves imported.StepExport, for a namespace or for a node.
func (s *Server) serveImageExport(w http.ResponseWriter, r *http.Request, info request.Info) {
	if err := s.exportImage(w, r, info); err != nil {
		s.writeError(w, r, err)
	}
}

func (s *Server) exportImage(w http.ResponseWriter, r *http.Request, info request.Info) error {
	view, err := s.authorizeImages(r, info)
	if err != nil {
		return err
	}
	if !s.namespaceImports.TryAcquire(info.Namespace, 1) {
		return apierrors.NewTooManyRequests("too many imports and exports of images are in flight", 1)
	}
	defer s.namespaceImports.Release(info.Namespace, 1)
	ctx, cancel := s.whileOpen(r, info)
	defer cancel()

	var id imported.ID
	var blobs io.ReadCloser
	image := info.Query.Get(wire.ImageParamName)
	if info.Kind.Resource == "namespaces" {
		from := imports.Source{Node: info.Query.Get(wire.ImageParamNode), Architecture: info.Query.Get(imported.ParamArchitecture)}
		id, blobs, err = s.namespaceImages.Export(ctx, view, info.Name, image, from)
	} else {
		id, blobs, err = s.namespaceImages.ExportFrom(ctx, info.Name, image, info.Query.Has(imported.ParamCurrent))
	}
	if err != nil {
		return err
	}
	defer blobs.Close()
	header, err := json.Marshal(id)
	if err != nil {
		return err
	}
	auditImages(w, []wire.ImportedImage{{Name: imported.ParseName(id.Name).Repository, Digest: id.Digest}})
	w.Header().Set(imported.HeaderExported, string(header))
	w.Header().Set("Content-Type", "application/octet-stream")
	if _, err := io.Copy(s.withWriteTimeout(w), blobs); err != nil {
		s.logger.Debug("an image was exported only in part", "image", id.Name, "error", err)
		panic(http.ErrAbortHandler) // the client must see a broken response
	}
	return nil
}
