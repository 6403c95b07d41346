package image

import (
	"archive/tar"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/api/wire/imported"
)

// Imported returns the images that no registry has.
func (s *Store) Imported() ([]imported.Held, error) {
	t, err := s.refs.load()
	if err != nil {
		return nil, err
	}
	held := []imported.Held{}
	for _, ref := range slices.Sorted(maps.Keys(t.Refs)) {
		rec := t.Refs[ref]
		provisional := len(rec.Workloads) > 0 && strings.Contains(ref, "@")
		private := provisional || len(rec.Namespaces) > 0
		if rec.Pulled || (private && !isReserved(ref)) {
			continue
		}
		if _, err := s.open(ref, rec); err == nil { // else the garbage collection is removing it
			id := imported.ID{Name: ref, Digest: rec.Manifest, Index: rec.Index}
			held = append(held, imported.Held{ID: id, Unsendable: !s.sendable(rec), Use: rec.Use, Idle: s.idle(rec, time.Now())})
		}
	}
	return held, nil
}

// Export writes the input of imported.Pack for one of the images that Imported returns. For any
// other, the error is ErrNotPresent.
func (s *Store) Export(w io.Writer, ref, digest string) error {
	t, err := s.refs.load()
	if err != nil {
		return err
	}
	rec, found := t.Refs[ref]
	if !found || rec.Manifest != digest || rec.Pulled {
		return fmt.Errorf("%w: an import of %.200s with the digest %.80s", ErrNotPresent, ref, digest)
	}
	data, err := os.ReadFile(s.blobPath(rec.Config))
	if err != nil {
		return err
	}
	config, err := parseConfig(data)
	if err != nil {
		return err
	}
	blobs := rec.blobs()
	for _, diff := range config.RootFS.DiffIDs {
		if !slices.Contains(blobs, diff.String()) {
			blobs = append(blobs, diff.String())
		}
	}
	out := tar.NewWriter(w)
	for _, blob := range blobs {
		var size byteCount // of a layer, only its replay tells
		if err := s.writeBlob(&size, rec, blob); err != nil {
			return err
		}
		if err := out.WriteHeader(&tar.Header{Name: imported.BlobPath(blob), Size: int64(size)}); err != nil {
			return err
		}
		if err := s.writeBlob(out, rec, blob); err != nil {
			return err
		}
	}
	return out.Close()
}

type byteCount int64

func (c *byteCount) Write(p []byte) (int, error) {
	*c += byteCount(len(p))
	return len(p), nil
}
