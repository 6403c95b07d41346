package imageformat

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"path"
	"slices"
	"strings"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/types"

	"github.com/shepherd-project/shepherd/api/wire/imported"
)

const (
	annotationName    = "io.containerd.image.name"
	annotationRefName = "org.opencontainers.image.ref.name"
)

// Files is the content of an archive.
type Files interface {
	// Open returns a regular file with its size, or an error such as fs.ErrNotExist. It follows the symlinks that stay
	// inside the archive.
	Open(name string) (io.ReadCloser, int64, error)
}

// Image is an image of an archive, for one architecture.
type Image struct {
	Refs             []string // normalized
	Manifest, Config []byte
	Indexes          [][]byte // that lead to the manifest, the outermost first
	Layers           []Layer  // bottom first
}

// Layer is a layer in the form that the archive has. Digest is "" if nothing names one for that form.
type Layer struct {
	Digest string
	Size   int64
	Open   func() (io.ReadCloser, error)
}

// Content returns the image as a client sends it.
func (img Image) Content() (imported.Content, error) {
	config, err := ParseConfig(img.Config)
	if err != nil {
		return imported.Content{}, err
	}
	if len(config.RootFS.DiffIDs) != len(img.Layers) {
		const text = "%w: configuration lists %d layers, manifest %d"
		return imported.Content{}, fmt.Errorf(text, ErrArchive, len(config.RootFS.DiffIDs), len(img.Layers))
	}
	blobs := append(slices.Clone(img.Indexes), img.Manifest, img.Config)
	content := imported.Content{
		Names: img.Refs, Digest: Digest(blobs[0]), Manifest: Digest(img.Manifest), Architecture: config.Architecture(),
		Metadata: map[string][]byte{},
	}
	for _, blob := range blobs {
		content.Metadata[Digest(blob)] = blob
	}
	for i, diff := range config.RootFS.DiffIDs {
		content.Layers = append(content.Layers, imported.Layer{DiffID: diff.String(), Size: img.Layers[i].Size, Open: img.Layers[i].Open})
	}
	return content, nil
}

// Read finds the named images of an OCI layout, or of what docker save writes. From an index it takes the image for
// an architecture, or for this machine's CPU if that is "".
func Read(files Files, architecture string) ([]Image, error) {
	r := &reader{files: files, architecture: architecture, left: maxMetadata}
	for _, format := range []struct {
		list string
		read func(list []byte) ([]Image, error)
	}{{"index.json", r.readLayout}, {"manifest.json", r.readDocker}} {
		list, err := r.readFile(format.list, MaxManifest)
		if errors.Is(err, fs.ErrNotExist) {
			continue
		}
		if err != nil {
			return nil, err
		}
		if images, err := format.read(list); err != nil || len(images) > 0 {
			return images, err
		}
	}
	return nil, fmt.Errorf("%w: no named image in it (neither an OCI layout with image names nor an archive of docker save)", ErrArchive)
}

type reader struct {
	files        Files
	architecture string
	left         int // bytes that may still be taken into memory
}

func (r *reader) readFile(name string, limit int) ([]byte, error) {
	f, size, err := r.files.Open(name)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrArchive, err)
	}
	defer f.Close()
	if size > int64(limit) {
		return nil, fmt.Errorf("%w: %s is larger than %d bytes", ErrArchive, name, limit)
	}
	if r.left -= int(size); r.left < 0 {
		return nil, fmt.Errorf("%w: manifests and configurations of more than %d bytes", ErrArchive, maxMetadata)
	}
	data := make([]byte, size)
	if _, err := io.ReadFull(f, data); err != nil {
		return nil, fmt.Errorf("%w: %w", ErrArchive, err)
	}
	return data, nil
}

func blobPath(digest string) string { return "blobs/" + strings.Replace(digest, ":", "/", 1) }

// readBlob reads a small blob, and checks its digest.
func (r *reader) readBlob(digest string, limit int) ([]byte, error) {
	data, err := r.readFile(blobPath(digest), limit)
	if err != nil {
		return nil, err
	}
	return data, CheckBlob("blob", data, digest)
}

// resolve follows a digest to a manifest. docker save lists all platforms of an index, and has only those that were pulled.
func (r *reader) resolve(digest string) (img Image, m *v1.Manifest, err error) {
	top, err := r.readBlob(digest, MaxManifest)
	if err != nil {
		return img, nil, err
	}
	img.Manifest, img.Indexes, err = Resolve(top, r.architecture, func(digest string) ([]byte, error) { return r.readBlob(digest, MaxManifest) })
	if errors.Is(err, fs.ErrNotExist) {
		err = noVariant(r.architecture)
	}
	if err == nil {
		m, err = ParseManifest(img.Manifest)
	}
	return img, m, err
}

func (r *reader) layer(name, digest string, size int64) Layer {
	return Layer{Digest: digest, Size: size, Open: func() (io.ReadCloser, error) {
		f, _, err := r.files.Open(name)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrArchive, err)
		}
		return f, nil
	}}
}

func (r *reader) readLayout(list []byte) (images []Image, _ error) {
	index, err := v1.ParseIndexManifest(bytes.NewReader(list))
	if err != nil {
		return nil, fmt.Errorf("%w: index.json: %w", ErrArchive, err)
	}
	for _, desc := range index.Manifests {
		ref := cmp.Or(desc.Annotations[annotationName], desc.Annotations[annotationRefName])
		if ref == "" {
			continue
		}
		// In an OCI layout, one word is a tag, whose repository is not recorded.
		if desc.Annotations[annotationName] == "" && !strings.ContainsAny(ref, "/:@") {
			return nil, fmt.Errorf("%w: it has only the tag %q, and no image name; "+
				"export it with both, as in: skopeo copy SOURCE oci-archive:FILE:NAME:TAG", ErrArchive, ref)
		}
		full, err := Normalize(ref)
		if err != nil {
			return nil, err
		}
		img, m, err := r.resolve(desc.Digest.String())
		if err == nil {
			img.Config, err = r.readBlob(m.Config.Digest.String(), MaxConfig)
		}
		if err != nil {
			return nil, fmt.Errorf("image %s: %w", full, err)
		}
		img.Refs = []string{full}
		for _, l := range m.Layers {
			img.Layers = append(img.Layers, r.layer(blobPath(l.Digest.String()), l.Digest.String(), l.Size))
		}
		images = append(images, img)
	}
	return images, nil
}

func (r *reader) readDocker(list []byte) (images []Image, _ error) {
	var entries []imported.Entry
	if err := json.Unmarshal(list, &entries); err != nil {
		return nil, fmt.Errorf("%w: manifest.json: %w", ErrArchive, err)
	}
	for _, entry := range entries {
		if len(entry.RepoTags) == 0 {
			continue
		}
		img, err := r.dockerImage(entry)
		if err == nil && entry.Original != "" {
			err = r.keepOriginal(&img, entry.Original)
		}
		if err != nil {
			return nil, err
		}
		images = append(images, img)
	}
	return images, nil
}

// dockerImage makes a manifest, so that the image has a digest. The archive has none that a registry would know.
func (r *reader) dockerImage(entry imported.Entry) (img Image, err error) {
	for _, tag := range entry.RepoTags {
		full, err := Normalize(tag)
		if err != nil {
			return img, err
		}
		img.Refs = append(img.Refs, full)
	}
	if img.Config, err = r.readFile(path.Clean(entry.Config), MaxConfig); err != nil {
		return img, err
	}
	config, err := ParseConfig(img.Config)
	if err != nil {
		return img, err
	}
	if len(config.RootFS.DiffIDs) != len(entry.Layers) {
		return img, fmt.Errorf("%w: configuration lists %d layers, manifest.json %d", ErrArchive, len(config.RootFS.DiffIDs), len(entry.Layers))
	}
	hash, err := v1.NewHash(Digest(img.Config))
	if err != nil {
		return img, err
	}
	m := v1.Manifest{
		SchemaVersion: 2, MediaType: types.OCIManifestSchema1,
		Config: v1.Descriptor{MediaType: types.OCIConfigJSON, Digest: hash, Size: int64(len(img.Config))},
	}
	for i, name := range entry.Layers {
		name = path.Clean(name)
		f, size, err := r.files.Open(name)
		if errors.Is(err, fs.ErrNotExist) {
			return img, fmt.Errorf("%w: layer %s is missing", ErrArchive, name)
		}
		if err == nil {
			err = f.Close()
		}
		if err != nil {
			return img, fmt.Errorf("%w: %w", ErrArchive, err)
		}
		img.Layers = append(img.Layers, r.layer(name, "", size))
		m.Layers = append(m.Layers, v1.Descriptor{MediaType: types.OCIUncompressedLayer, Digest: config.RootFS.DiffIDs[i], Size: size})
	}
	img.Manifest, err = json.Marshal(m)
	return img, err
}

// keepOriginal gives an image from imported.Pack its own manifest back, and so its digest.
func (r *reader) keepOriginal(img *Image, digest string) error {
	original, m, err := r.resolve(digest)
	if err != nil {
		return err
	}
	img.Manifest, img.Indexes = original.Manifest, original.Indexes
	return CheckBlob("configuration", img.Config, m.Config.Digest.String())
}
