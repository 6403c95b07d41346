package image

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"mime/multipart"
	"slices"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/imported"
)

// maxBuildMetadata limits the indexes, the manifest and the configuration of one build together, in bytes.
const maxBuildMetadata = maxConfig + 6*maxManifest

// Receive stores a build from the parts that follow its delivery; see imported.PartHeader. Layers are unpacked as they
// arrive. One that does not arrive must be among the usable ones. When Receive fails nothing has changed.
func (s *Store) Receive(ctx context.Context, delivery imported.Delivery, parts *multipart.Reader) (*Image, error) {
	namespace, _ := wire.ImageOwner(delivery.Build)
	metadata, part, err := readMetadataParts(parts)
	if err != nil {
		return nil, blame(err)
	}
	src, err := copySource(&CopyRequest{Digest: imported.ParseName(delivery.Build).Digest, Blob: func(digest string) (io.ReadCloser, error) {
		data, sent := metadata[digest]
		if !sent { // also for a layer that another namespace has here
			return nil, fmt.Errorf("%w: blob %.71s was not sent, and no image of the namespace has it", ErrArchive, digest)
		}
		return io.NopCloser(bytes.NewReader(data)), nil
	}})
	if err != nil {
		return nil, err
	}
	src.refs = []string{delivery.Build}
	if err := s.confine(ctx, &src, namespace, usableWith(delivery.Access)); err != nil {
		return nil, err
	}
	if err := s.askForStaging(ctx); err != nil {
		return nil, err
	}
	st, err := s.stage()
	if err != nil {
		return nil, noSpace(err)
	}
	defer st.close()
	if err := s.unpackParts(ctx, st, &src, part, parts); errors.Is(err, ErrSendAgain) {
		return nil, err
	} else if err != nil {
		return nil, blame(err)
	}
	if err := s.commit(ctx, st, []source{src}); err != nil {
		return nil, noSpace(err)
	}
	img, err := s.Lookup(delivery.Build)
	if err == nil {
		s.touch(img.Digest)
		img.Displaced = src.quota.displaced
	}
	return img, err
}

// readMetadataParts also returns the part that follows them, or nil at the end of the body.
func readMetadataParts(parts *multipart.Reader) (map[string][]byte, *multipart.Part, error) {
	metadata := map[string][]byte{}
	for left := int64(maxBuildMetadata); ; {
		part, err := nextPart(parts)
		if part == nil || part.FormName() != imported.PartMetadata {
			return metadata, part, err
		}
		data, err := io.ReadAll(io.LimitReader(part, left))
		if err != nil {
			return nil, nil, err
		}
		if left -= int64(len(data)) + entryCost; left < 0 {
			return nil, nil, fmt.Errorf("its manifests and configuration have more than %d bytes", maxBuildMetadata)
		}
		metadata[digestBytes(data)] = data
	}
}

// nextPart returns nil at the end of the body.
func nextPart(parts *multipart.Reader) (*multipart.Part, error) {
	part, err := parts.NextRawPart()
	if err == io.EOF { // a truncated body gives an error that only wraps it
		return nil, nil
	}
	return part, err
}

// unpackParts unpacks a part, and all that follow it, into the staging directory.
func (s *Store) unpackParts(ctx context.Context, st *staging, src *source, part *multipart.Part, parts *multipart.Reader) error {
	cf, err := parseConfig(src.config)
	if err != nil {
		return err
	}
	var layers []string
	for _, diff := range cf.RootFS.DiffIDs {
		layers = append(layers, diff.String())
		if len(layers) > maxLayers {
			continue // prepare refuses it
		}
		if err := st.pin(diff.String()); err != nil { // the sender has left out the layers that are here
			return err
		}
	}
	t, err := s.refs.load()
	if err != nil {
		return err
	}
	b := s.newBudget(ctx)
	b.pulled, b.quota = true, src.quota
	isHere := func(diff string) bool { return s.hasRecipe(diff) && src.mayHave(t, diff) }
	size, err := missingSize(src.manifest, layers, isHere)
	if err == nil {
		err = b.expect(size, 0)
	}
	if err != nil {
		return err
	}
	incoming, err := s.newUpload(b, st, size)
	if err != nil {
		return err
	}
	src.unpacked = map[string]int{}
	for part != nil {
		diff := part.FileName()
		_, twice := src.unpacked[diff]
		if twice || !imported.IsDigest(diff) || !slices.Contains(layers, diff) {
			return errors.New("the upload has a part that is no layer of the image, or has it twice")
		}
		if isHere(diff) { // it counts for the quota only once
			_, err = io.Copy(io.Discard, b.read(part))
		} else {
			src.unpacked[diff], err = incoming.unpack(part, diff)
		}
		if err != nil {
			return fmt.Errorf("layer %.19s: %w", diff, err)
		}
		if part, err = nextPart(parts); err != nil {
			return err
		}
	}
	return incoming.finish()
}

// missingSize returns what a manifest declares for the layers that are not here.
// The manifest has a layer for each diff ID.
func missingSize(manifest []byte, diffs []string, isHere func(diff string) bool) (size int64, err error) {
	m, err := parseManifest(manifest)
	if err != nil {
		return 0, err
	}
	for i, diff := range diffs[:min(len(diffs), maxLayers)] {
		if l := m.Layers[i]; !isHere(diff) && !slices.Contains(diffs[:i], diff) {
			size += min(max(l.Size, 0), math.MaxInt64/(2*maxLayers))
		}
	}
	return size, nil
}
