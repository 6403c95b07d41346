package imports

import (
	"cmp"
	"context"
	"io"
	"net/http"
	"net/url"
	"slices"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/shepherd-project/shepherd/api/resource/importlist"
	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
	"github.com/shepherd-project/shepherd/fsm"
)

// Source chooses among the nodes that have an image. An empty field allows all.
type Source struct{ Node, Architecture string }

// Export is imported.StepExport in a namespace. Only the catalog leads to an image, so a digest alone gives nothing.
func (s *Service) Export(ctx context.Context, view *fsm.View, namespace, image string, from Source) (imported.ID, io.ReadCloser, error) {
	catalog, err := Catalog(s.Decoder, view, namespace)
	if err != nil {
		return imported.ID{}, nil, err
	}
	item, found := catalog.Find(imported.ParseName(image))
	if !found {
		return imported.ID{}, nil, unknownImage(namespace, image)
	}
	st, err := s.takeStock(ctx, view)
	if err != nil {
		return imported.ID{}, nil, err
	}
	err = conflict("no chosen node that responds has the image %s: see `sheepctl get nodes`, or import it again", item.Name())
	for _, h := range st.copies[item.Build().String()] {
		if cmp.Or(from.Node, h.node.Name) != h.node.Name || cmp.Or(from.Architecture, h.architecture()) != h.architecture() {
			continue
		}
		var blobs io.ReadCloser
		if blobs, err = s.openBlobs(ctx, h.node.Name, h.ID); err == nil {
			return h.ID, blobs, nil
		}
	}
	return imported.ID{}, nil, err
}

// ExportFrom is imported.StepExport on a node. current is imported.ParamCurrent.
func (s *Service) ExportFrom(ctx context.Context, node, image string, current bool) (imported.ID, io.ReadCloser, error) {
	list, err := s.Held(ctx, node)
	if err != nil {
		return imported.ID{}, nil, err
	}
	recorded, err := importlist.OfAdministrators(s.Store.View())
	if err != nil {
		return imported.ID{}, nil, err
	}
	for _, held := range list {
		if wire.ShortImageName(held.Name) != wire.ShortImageName(image) {
			continue
		}
		hasName := func(i imported.Import) bool { return i.Stored() == held.Name }
		if at := slices.IndexFunc(recorded, hasName); current && at >= 0 && !recorded[at].Is(held.ID) {
			const text = "node %s has another build of %.300s than the last import; to export that build, give only `--nodes %[1]s`"
			return imported.ID{}, nil, conflict(text, node, image)
		}
		blobs, err := s.openBlobs(ctx, node, held.ID)
		return held.ID, blobs, err
	}
	const text = "node %s has no import of %.300s: see `sheepctl image list --all-nodes`"
	return imported.ID{}, nil, refusal(http.StatusNotFound, metav1.StatusReasonNotFound, text, node, image)
}

// openBlobs returns the input of imported.Pack.
func (s *Service) openBlobs(ctx context.Context, node string, id imported.ID) (io.ReadCloser, error) {
	query := url.Values{wire.ImageParamName: {id.Name}, wire.ImageParamDigest: {id.Digest}}
	target := url.URL{Scheme: "http", Host: node, Path: imported.PathBlobs, RawQuery: query.Encode()}
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, target.String(), nil)
	if err != nil {
		return nil, err
	}
	resp, err := s.Agents(req)
	if err != nil {
		return nil, err
	}
	return resp.Body, nil
}
