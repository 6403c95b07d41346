package image

import (
	"context"
	"errors"
	"io"
	"math"
	"os"

	"github.com/shepherd-project/shepherd/agent/tree"
)

// Inspect returns the manifest digest that Import would give each reference of an archive. It needs
// no privileges, and no space for large layers.
func Inspect(ctx context.Context, r io.Reader) (digests map[string]string, err error) {
	path, err := os.MkdirTemp("", "image-")
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, tree.Remove(context.WithoutCancel(ctx), path)) }()
	dir, err := os.Open(path)
	if err != nil {
		return nil, err
	}
	defer dir.Close()
	root, err := os.OpenRoot(path)
	if err != nil {
		return nil, err
	}
	defer root.Close()
	if err := extractArchive(r, root, &budget{ctx: ctx, dir: dir, limit: math.MaxInt64, metadataOnly: true}); err != nil {
		return nil, err
	}
	sources, err := readArchive(&archive{Root: root, left: maxMetadata})
	digests = map[string]string{}
	for _, src := range sources {
		for _, ref := range src.refs {
			digests[ref] = digestBytes(src.manifest)
		}
	}
	return digests, err
}
