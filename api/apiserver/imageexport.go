package apiserver

import (
	"encoding/json"
	"io"
	"net/http"

	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/shepherd-project/shepherd/api/apiserver/internal/imports"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/request"
	"github.com/shepherd-project/shepherd/api/apiserver/internal/response"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
)

// export serves imported.StepExport, for a namespace or for a node. If it returns an error, it has sent no response.
func (im *imageRoutes) export(w http.ResponseWriter, r *http.Request, info request.Info) error {
	view, err := im.authorize(r, info)
	if err != nil {
		return err
	}
	if !im.ofNamespaces.TryAcquire(info.Namespace, 1) {
		return apierrors.NewTooManyRequests("too many imports and exports of images are in flight", 1)
	}
	defer im.ofNamespaces.Release(info.Namespace, 1)
	ctx, cancel := im.whileOpen(r, info)
	defer cancel()

	var id imported.ID
	var blobs io.ReadCloser
	image := info.Query.Get(wire.ImageParamName)
	if info.Kind.Resource == "namespaces" {
		from := imports.Source{Node: info.Query.Get(wire.ImageParamNode), Architecture: info.Query.Get(imported.ParamArchitecture)}
		id, blobs, err = im.service.Export(ctx, view, info.Name, image, from)
	} else {
		id, blobs, err = im.service.ExportFrom(ctx, info.Name, image, info.Query.Has(imported.ParamCurrent))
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
	if _, err := io.Copy(response.WithWriteTimeout(w, im.cfg.WatchWriteTimeout), blobs); err != nil {
		im.cfg.Logger.Debug("an image was exported only in part", "image", id.Name, "error", err)
		panic(http.ErrAbortHandler) // the client must see a broken response
	}
	return nil
}
