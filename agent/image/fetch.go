package image

import (
	"context"
	"fmt"
	"io"
	"math"

	"github.com/google/go-containerregistry/pkg/name"
	v1 "github.com/google/go-containerregistry/pkg/v1"

	"github.com/shepherd-project/shepherd/agent/image/imageformat"
	"github.com/shepherd-project/shepherd/agent/image/internal/distribution"
)

// fetch pulls an image from one endpoint with one set of credentials.
func (s *Store) fetch(ctx context.Context, r Request, ref name.Reference, client *distribution.Client, a access) (*Image, error) {
	t, err := s.refs.load()
	if err != nil {
		return nil, err
	}
	records := t.find(r.Ref)
	cached := func(digest string) *Image {
		r.responded(digest)
		for _, rec := range records {
			if rec.hasDigest(digest) && rec.allows(a.namespace) {
				if img, err := s.open(r.Ref, rec); err == nil { // else it is pulled again
					s.addGrants(t, r.Ref, digest, a.grants)
					return img
				}
			}
		}
		return nil
	}
	digest, err := client.Resolve(ctx, len(records) > 0)
	if err != nil {
		return nil, err
	}
	if img := cached(digest); img != nil {
		return img, nil
	}
	top, err := client.Manifest(ctx, ref.Identifier(), digest)
	if err != nil {
		return nil, err
	}
	if pinned, ok := ref.(name.Digest); ok {
		if err := checkBlob("manifest", top, pinned.DigestStr()); err != nil {
			return nil, err
		}
	}
	if img := cached(digestBytes(top)); img != nil {
		return img, nil
	}
	src, err := remoteSource(ctx, client, top)
	if err != nil {
		return nil, err
	}
	src.refs, src.pulled, src.access, src.progress = []string{r.Ref}, true, a, r.Progress
	return s.download(ctx, src)
}

// resolve follows indexes to this machine's manifest. get returns a verified manifest or index.
func (src *source) resolve(data []byte, get func(digest string) ([]byte, error)) (err error) {
	src.manifest, src.indexes, err = imageformat.Resolve(data, "", get)
	return err
}

// remoteSource gets the manifest and configuration behind a manifest or index. Layers come from
// the same repository, whatever other addresses the manifest names for them.
func remoteSource(ctx context.Context, client *distribution.Client, top []byte) (source, error) {
	var src source
	err := src.resolve(top, func(digest string) ([]byte, error) {
		data, err := client.Manifest(ctx, digest, digest)
		if err != nil {
			return nil, err
		}
		return data, checkBlob("manifest", data, digest)
	})
	if err != nil {
		return source{}, err
	}
	m, err := parseManifest(src.manifest)
	if err != nil {
		return source{}, err
	}
	blob := func(ctx context.Context, d v1.Descriptor, offset int64) io.ReadCloser {
		ctx = withAnswers(ctx, math.MaxInt64) // the readers of blobs limit them
		return client.Blob(ctx, d.Digest.String(), offset, d.Size)
	}
	rc := blob(ctx, m.Config, 0)
	defer rc.Close()
	config, err := io.ReadAll(io.LimitReader(rc, maxConfig+1))
	if len(config) > maxConfig {
		err = errLongAnswer
	}
	if err != nil {
		return source{}, fmt.Errorf("configuration: %w", err)
	}
	if err := checkBlob("configuration", config, m.Config.Digest.String()); err != nil {
		return source{}, err
	}
	src.config = config
	for _, d := range m.Layers {
		fetch := func(ctx context.Context, offset int64) io.ReadCloser { return blob(ctx, d, offset) }
		src.layers = append(src.layers, layerSource{digest: d.Digest.String(), size: d.Size, fetch: fetch})
	}
	return src, nil
}
