package imagepull

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"sync/atomic"

	"github.com/shepherd-project/shepherd/agent/host/loop"
	"github.com/shepherd-project/shepherd/agent/image"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/api/wire/imported/secondcopy"
)

// maxImports is how many archives a node receives at once.
const maxImports = 2

// ImporterConfig configures an Importer.
type ImporterConfig struct {
	Store  *image.Store
	Puller *Puller // cleans up after a failed import
	// OnImport is called after each successful import or removal.
	OnImport func()
}

// Importer stores and removes images for a server. The server has authorized the requests.
type Importer struct {
	cfg       ImporterConfig
	inFlight  atomic.Int32
	receiving receiving
}

// NewImporter returns an Importer.
func NewImporter(cfg ImporterConfig) *Importer { return &Importer{cfg: cfg} }

// Register adds the Importer's routes.
func (i *Importer) Register(mux *http.ServeMux) {
	mux.HandleFunc("POST "+wire.PathImages, i.serveArchive)
	mux.HandleFunc("POST "+imported.PathLayers, i.serveLayers)
	mux.HandleFunc("POST "+imported.PathReceive, i.serveBuild)
	mux.HandleFunc("POST "+imported.PathUses, i.serveUses)
	mux.HandleFunc("POST "+secondcopy.PathArchive, unasked(i.serveArchive))
	mux.HandleFunc("POST "+secondcopy.PathBuild, unasked(i.serveBuild))
	mux.HandleFunc("DELETE "+imported.PathRemove, i.serveRemove)
}

func unasked(serve http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) { serve(w, r.WithContext(image.Unasked(r.Context()))) }
}

// sizedBody tells the store how much room an archive needs.
type sizedBody struct {
	io.Reader
	size int64
}

func (b sizedBody) Size() int64 { return b.size }

// serveArchive imports the archive in the request's body.
func (i *Importer) serveArchive(w http.ResponseWriter, r *http.Request) {
	defer i.inFlight.Add(-1)
	if i.inFlight.Add(1) > maxImports {
		http.Error(w, fmt.Sprintf("the node already has %d image imports in flight", maxImports), http.StatusTooManyRequests)
		return
	}
	images, err := i.cfg.Store.Import(r.Context(), sizedBody{r.Body, max(r.ContentLength, 0)})
	if err != nil {
		i.refuse(w, err)
		return
	}
	var result wire.ImageImport
	for _, img := range images {
		i.cfg.Puller.logger.Info("image imported through the API", "image", img.Ref, "digest", img.Digest)
		result.Images = append(result.Images, wire.ImportedImage{Name: img.Ref, Digest: img.Digest, Devices: img.Devices})
	}
	i.cfg.OnImport()
	i.respond(w, result)
}

func (i *Importer) serveLayers(w http.ResponseWriter, r *http.Request) {
	var query imported.LayerQuery
	if err := json.NewDecoder(r.Body).Decode(&query); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	layers, err := i.cfg.Store.UsableLayers(query)
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	i.respond(w, layers)
}

// serveBuild stores an image of a namespace. It takes no slot of the archives, so a tenant delays no other's import.
func (i *Importer) serveBuild(w http.ResponseWriter, r *http.Request) {
	parts, err := r.MultipartReader()
	var delivery imported.Delivery
	if err == nil {
		err = imported.ReadHeader(parts, &delivery)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	namespace, _ := wire.ImageOwner(delivery.Build)
	ctx, end := i.receiving.begin(r.Context(), namespace)
	if end == nil {
		http.Error(w, "the node is receiving another image of this namespace", http.StatusTooManyRequests)
		return
	}
	img, err := func() (*image.Image, error) {
		defer end()
		img, err := i.cfg.Store.Receive(ctx, delivery, parts)
		if err != nil {
			err = cmp.Or(context.Cause(ctx), err)
		}
		return img, err
	}()
	if err != nil {
		i.refuse(w, err)
		return
	}
	i.cfg.Puller.logger.Info("image imported through the API", "image", img.Ref)
	if len(img.Displaced) > 0 {
		i.cfg.Puller.logger.Info("unused imported images removed at their namespace's quota", "images", img.Displaced)
		i.cfg.Puller.prune(r.Context())
	}
	i.cfg.OnImport()
	i.respond(w, imported.Received{Manifest: img.Digest, Size: img.Size, Devices: img.Devices, Removed: img.Displaced})
}

func (i *Importer) serveUses(w http.ResponseWriter, r *http.Request) {
	var uses map[string]imported.Use
	if err := json.NewDecoder(r.Body).Decode(&uses); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	if err := i.cfg.Store.SetUses(uses); err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	i.respond(w, struct{}{})
}

// serveRemove forgets imports. The layers of existing containers stay.
func (i *Importer) serveRemove(w http.ResponseWriter, r *http.Request) {
	removed, err := i.cfg.Store.RemoveImports(r.URL.Query()[wire.ImageParamName])
	if err != nil {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	}
	if len(removed) > 0 {
		i.cfg.Puller.logger.Info("imported images removed", "images", removed)
		i.cfg.Puller.prune(r.Context())
		i.cfg.OnImport()
	}
	i.respond(w, removed)
}

func (i *Importer) refuse(w http.ResponseWriter, err error) {
	if errors.Is(err, image.ErrSendAgain) { // senders repeat an import after this code
		http.Error(w, err.Error(), http.StatusTooManyRequests)
		return
	}
	i.cfg.Puller.logger.Warn("image from the API not imported", "error", err)
	loop.Kick(i.cfg.Puller.leftovers)
	code := http.StatusInternalServerError
	for _, ofSender := range []error{image.ErrArchive, image.ErrDigest, image.ErrInvalidReference, image.ErrQuota} {
		if errors.Is(err, ofSender) {
			code = http.StatusBadRequest
		}
	}
	http.Error(w, err.Error(), code)
}

func (i *Importer) respond(w http.ResponseWriter, result any) {
	if err := json.NewEncoder(w).Encode(result); err != nil {
		i.cfg.Puller.logger.Debug("response about imports not sent", "error", err)
	}
}
