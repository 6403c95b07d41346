package imagesend

import (
	"archive/tar"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"sync/atomic"

	"github.com/shepherd-project/shepherd/agent/image/imageformat"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/cmd/internal/support"
)

// Export is an import on its way out of a node. The caller must close Blobs, which is the input of imported.Pack.
type Export struct {
	ID    imported.ID
	Blobs io.ReadCloser
}

// ExportIn opens an image of a namespace. node may be "" for any.
func (u *Upload) ExportIn(ctx context.Context, namespace, image, node string) (Export, error) {
	return u.export(ctx, namespacePath(namespace), url.Values{wire.ImageParamName: {image}, wire.ImageParamNode: {node}})
}

// ExportOn opens an import of a node. current is imported.ParamCurrent.
func (u *Upload) ExportOn(ctx context.Context, node, image string, current bool) (Export, error) {
	query := url.Values{wire.ImageParamName: {image}}
	if current {
		query.Set(imported.ParamCurrent, "true")
	}
	return u.export(ctx, nodePath(node), query)
}

func (u *Upload) export(ctx context.Context, path string, query url.Values) (e Export, err error) {
	query.Set(imported.ParamStep, imported.StepExport)
	err = u.request(ctx, "server", call{method: http.MethodPost, path: path, query: query}, &e)
	switch codeOf(err) {
	case http.StatusBadRequest: // a server of v0.11.0 takes it for an import
		err = fmt.Errorf("%w. %s", err, support.UnknownPath)
	case http.StatusForbidden:
		err = fmt.Errorf("%w. Only a user who may import there may read an image's content; ask an administrator for that role", err)
	}
	return e, err
}

// take makes the response's body the export's.
func (e *Export) take(resp *http.Response) error {
	if err := json.Unmarshal([]byte(resp.Header.Get(imported.HeaderExported)), &e.ID); err != nil {
		return errors.Join(fmt.Errorf("the response names no image: %w", err), resp.Body.Close())
	}
	e.Blobs = resp.Body
	return nil
}

// Write writes an archive of docker save's format, with the image under a name. The archive is valid only if all
// of it matches the image's digest.
func (e Export) Write(archive, progress io.Writer, name string) error {
	var read atomic.Int64
	defer (&Upload{ErrOut: progress}).showProgress(wire.ShortImageName(name), &read, unknownSize)()
	id := e.ID
	id.Name = name
	return imported.Pack(archive, io.TeeReader(e.Blobs, counter{&read}), id)
}

// Original is an image of another namespace, as the Archive of a Release with From. The nodes send its layers to each
// other, so only its metadata comes here.
type Original struct {
	Upload           *Upload
	Namespace, Image string
}

// Open reads the image for each architecture of the nodes that have it.
func (o Original) Open(ctx context.Context) (Archive, error) {
	images := originals{}
	var absent error
	for _, architecture := range architectures {
		content, err := o.read(ctx, architecture)
		switch {
		case codeOf(err) == http.StatusConflict:
			absent = err
		case err != nil:
			return nil, err
		default:
			images[architecture] = content
		}
	}
	if len(images) == 0 {
		return nil, absent
	}
	return images, nil
}

func (o Original) read(ctx context.Context, architecture string) (imported.Content, error) {
	query := url.Values{wire.ImageParamName: {o.Image}, imported.ParamArchitecture: {architecture}}
	e, err := o.Upload.export(ctx, namespacePath(o.Namespace), query)
	if err != nil {
		return imported.Content{}, err
	}
	defer e.Blobs.Close()
	metadata, err := imported.ReadMetadata(tar.NewReader(e.Blobs), e.ID)
	if err != nil {
		return imported.Content{}, err
	}
	manifest, err := imageformat.ParseManifest(metadata[e.ID.Digest])
	if err != nil {
		return imported.Content{}, err
	}
	img := imageformat.Image{Refs: []string{o.Image}, Manifest: metadata[e.ID.Digest], Config: metadata[manifest.Config.Digest.String()]}
	for range manifest.Layers {
		img.Layers = append(img.Layers, imageformat.Layer{})
	}
	content, err := img.Content()
	// The catalog names the build, so a node cannot put another image in its place.
	content.Digest, content.Metadata = imported.ParseName(e.ID.Name).Digest, metadata
	return content, err
}

// originals is by architecture.
type originals map[string]imported.Content

func (o originals) Images(architecture string) ([]imported.Content, error) {
	if content, found := o[architecture]; found {
		return []imported.Content{content}, nil
	}
	return nil, imageformat.ErrPlatform
}
