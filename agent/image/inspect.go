package image

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"slices"

	"github.com/shepherd-project/shepherd/agent/host/disks"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/api/wire/imported"
)

// Archive is an archive that a client has extracted into a temporary directory. That needs no privileges.
type Archive struct{ root *os.Root }

// OpenArchive extracts an archive. The caller must close it.
func OpenArchive(ctx context.Context, r io.Reader) (*Archive, error) {
	return openArchive(ctx, r, false)
}

func openArchive(ctx context.Context, r io.Reader, metadataOnly bool) (*Archive, error) {
	path, err := os.MkdirTemp("", "image-")
	if err != nil {
		return nil, err
	}
	root, err := os.OpenRoot(path)
	if err != nil {
		return nil, errors.Join(err, os.Remove(path))
	}
	a := &Archive{root}
	err = extractArchive(r, root, &budget{ctx: ctx, dir: path, disks: disks.Unowned{}, limit: math.MaxInt64, metadataOnly: metadataOnly})
	if errors.Is(err, ErrNoSpace) {
		err = fmt.Errorf("%s has no space for the archive: name another directory in TMPDIR", os.TempDir())
	}
	if err != nil {
		return nil, errors.Join(err, a.Close())
	}
	return a, nil
}

// Close removes the directory.
func (a *Archive) Close() error {
	return errors.Join(a.root.Close(), tree.Remove(context.Background(), a.root.Name()))
}

// Images returns the archive's images as a node with that architecture would choose them.
func (a *Archive) Images(architecture string) (images []imported.Content, err error) {
	sources, err := readArchive(&archive{Root: a.root, left: maxMetadata, architecture: architecture})
	if err != nil {
		return nil, err
	}
	for _, src := range sources {
		cf, err := parseConfig(src.config)
		if err != nil {
			return nil, err
		}
		if len(cf.RootFS.DiffIDs) != len(src.layers) {
			return nil, fmt.Errorf("%w: configuration lists %d layers, manifest %d", ErrArchive, len(cf.RootFS.DiffIDs), len(src.layers))
		}
		content := imported.Content{Names: src.refs, Digest: src.digest(), Metadata: map[string][]byte{}}
		for _, blob := range append(slices.Clone(src.indexes), src.manifest, src.config) {
			content.Metadata[digestBytes(blob)] = blob
		}
		for i, diff := range cf.RootFS.DiffIDs {
			content.Layers = append(content.Layers, imported.Layer{DiffID: diff.String(), Size: src.layers[i].size, Open: src.layers[i].open})
		}
		images = append(images, content)
	}
	return images, nil
}

// Inspect returns the manifest digest that Import would give each reference of an archive. It needs
// no privileges, and no space for large layers.
func Inspect(ctx context.Context, r io.Reader) (digests map[string]string, err error) {
	a, err := openArchive(ctx, r, true)
	if err != nil {
		return nil, err
	}
	sources, err := readArchive(&archive{Root: a.root, left: maxMetadata})
	digests = map[string]string{}
	for _, src := range sources {
		for _, ref := range src.refs {
			digests[ref] = digestBytes(src.manifest)
		}
	}
	return digests, errors.Join(err, a.Close())
}
