package imagepull

import (
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"sync/atomic"

	"github.com/shepherd-project/shepherd/agent/image"
	"github.com/shepherd-project/shepherd/agent/internal/loop"
	"github.com/shepherd-project/shepherd/api/wire"
)

// maxImports is how many archives a node receives at once.
const maxImports = 2

// ImporterConfig configures an Importer.
type ImporterConfig struct {
	Store  *image.Store
	Puller *Puller // cleans up after a failed import
	// OnImport is called after each successful import.
	OnImport func()
}

// Importer stores the image archives that a server sends. The server has authorized them.
type Importer struct {
	cfg      ImporterConfig
	inFlight atomic.Int32
}

// NewImporter returns an Importer.
func NewImporter(cfg ImporterConfig) *Importer { return &Importer{cfg: cfg} }

// ServeHTTP imports the archive in the request's body.
func (i *Importer) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	defer i.inFlight.Add(-1)
	if i.inFlight.Add(1) > maxImports {
		http.Error(w, fmt.Sprintf("the node already has %d image imports in flight", maxImports), http.StatusTooManyRequests)
		return
	}
	puller := i.cfg.Puller
	images, err := i.cfg.Store.Import(r.Context(), r.Body)
	if err != nil {
		puller.logger.Warn("image archive from the API not imported", "error", err)
		loop.Kick(puller.leftovers)
		switch {
		case errors.Is(err, image.ErrNoSpace) && puller.reclaim():
			http.Error(w, "the node has removed unused images to make space: send the archive again", http.StatusTooManyRequests)
		case errors.Is(err, image.ErrArchive), errors.Is(err, image.ErrDigest), errors.Is(err, image.ErrInvalidReference):
			http.Error(w, err.Error(), http.StatusBadRequest)
		default:
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
		return
	}
	var result wire.ImageImport
	for _, img := range images {
		puller.logger.Info("image imported through the API", "image", img.Ref, "digest", img.Digest)
		result.Images = append(result.Images, wire.ImportedImage{Name: img.Ref, Digest: img.Digest, Devices: img.Devices})
	}
	i.cfg.OnImport()
	if err := json.NewEncoder(w).Encode(result); err != nil {
		puller.logger.Debug("result of an import not sent", "error", err)
	}
}
