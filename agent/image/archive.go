package image

import (
	"archive/tar"
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"runtime"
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

// Decoding takes up to a hundred times the memory of the text, which is why
// these are not larger. In bytes; an image with 200 layers has a manifest of 50 KB.
const (
	maxManifest = 512 << 10
	maxConfig   = 4 << 20
	maxMetadata = 64 << 20 // of all images in an archive
)

// Import reads an archive, an OCI layout or what docker save writes, plain or
// compressed, and adds all images in it. It returns them by their references.
// When it fails nothing has changed.
func (s *Store) Import(ctx context.Context, r io.Reader) ([]*Image, error) {
	return s.ImportIf(ctx, r, func(_, _ string) error { return nil })
}

// ImportIf is Import, unless allow refuses one of the archive's references with its manifest's digest.
func (s *Store) ImportIf(ctx context.Context, r io.Reader, allow func(ref, digest string) error) ([]*Image, error) {
	return twiceIfNeeded(r, func() ([]*Image, error) { return s.importOnce(ctx, r, allow) })
}

func (s *Store) importOnce(ctx context.Context, r io.Reader, allow func(ref, digest string) error) ([]*Image, error) {
	if err := s.askForStaging(ctx); err != nil {
		return nil, err
	}
	b := s.newBudget(ctx)
	if err := b.expect(sizeOf(r), 0); err != nil {
		return nil, err
	}
	st, err := s.stage()
	if err != nil {
		return nil, err
	}
	defer st.close()
	dir := filepath.Join(st.dir, "archive")
	if err := os.Mkdir(dir, 0o700); err != nil {
		return nil, fmt.Errorf("create staging directory: %w", err)
	}
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, fmt.Errorf("open staging directory: %w", err)
	}
	defer root.Close()
	survey := s.newSurvey(b, st)
	if err := extractArchive(r, root, b); err != nil {
		return nil, err
	}
	sources, err := readArchive(&archive{Root: root, left: maxMetadata})
	if err != nil {
		return nil, err
	}
	for i := range sources {
		src := &sources[i]
		if src.access, err = src.importAccess(); err != nil {
			return nil, err
		}
		for _, ref := range src.refs {
			if err := allow(ref, digestBytes(src.manifest)); err != nil {
				return nil, err
			}
		}
	}
	if err := survey.makeSpace(sources); err != nil {
		return nil, err
	}
	if err := s.commit(ctx, st, sources); err != nil {
		return nil, err
	}
	var refs []string
	for _, src := range sources {
		refs = append(refs, src.refs...)
	}
	slices.Sort(refs)
	var images []*Image
	for _, ref := range slices.Compact(refs) {
		img, err := s.Lookup(ref)
		if err != nil {
			return nil, err
		}
		images = append(images, img)
	}
	return images, nil
}

// extractArchive writes the archive's files below root. Archives hold plain
// files, directories and, from older dockers, symlinks to other layers.
func extractArchive(r io.Reader, root *os.Root, b *budget) error {
	plain, closePlain, err := decompress(b.read(r))
	if err != nil {
		return err
	}
	defer closePlain()
	tr := tar.NewReader(b.read(plain))
	buf := make([]byte, 256<<10)
	for n := 0; ; n++ {
		h, err := tr.Next()
		if errors.Is(err, io.EOF) {
			if n == 0 {
				return fmt.Errorf("%w: it is empty", ErrArchive)
			}
			return nil
		}
		if err != nil {
			return blame(err)
		}
		if n > maxEntries {
			return fmt.Errorf("%w: more than %d entries", ErrArchive, maxEntries)
		}
		if err := extractEntry(h, tr, root, b, buf); err != nil {
			return blame(fmt.Errorf("entry %.200q: %w", h.Name, err))
		}
	}
}

func extractEntry(h *tar.Header, body io.Reader, root *os.Root, b *budget, buf []byte) error {
	if strings.HasPrefix(h.Name, "/") {
		return errors.New("absolute name")
	}
	name, err := entryName(h.Name)
	if err != nil {
		return err
	}
	if name == "" {
		return nil
	}
	if err := b.spend(entryCost * int64(1+strings.Count(name, "/"))); err != nil {
		return err
	}
	if dir := path.Dir(name); dir != "." {
		if err := root.MkdirAll(dir, 0o700); err != nil {
			return err
		}
	}
	switch h.Typeflag {
	case tar.TypeDir:
		return root.MkdirAll(name, 0o700)
	case tar.TypeReg, '\x00':
		f, err := root.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_RDWR, 0o600)
		if err != nil {
			return err
		}
		if b.metadataOnly && h.Size > maxConfig {
			return errors.Join(f.Truncate(h.Size), f.Close())
		}
		if b.survey != nil {
			return errors.Join(b.survey.extract(f, body, h.Size, buf), f.Close())
		}
		_, err = io.CopyBuffer(b.write(f), body, buf)
		return errors.Join(err, f.Close())
	case tar.TypeSymlink:
		// Followed through root only, which refuses whatever leads outside.
		return root.Symlink(h.Linkname, name)
	case tar.TypeXGlobalHeader:
		return nil
	}
	return fmt.Errorf("entry type %q does not belong in an image archive", h.Typeflag)
}

// archive is an extracted archive that is being read.
type archive struct {
	*os.Root
	left int // bytes that may still be taken into memory
	// architecture is that of the images to read, or "" for this machine's.
	architecture string
}

// readArchive finds the images in an extracted archive.
func readArchive(a *archive) ([]source, error) {
	var sources []source
	if _, err := a.Lstat("index.json"); err == nil {
		if sources, err = readLayout(a); err != nil {
			return nil, err
		}
	}
	if len(sources) == 0 {
		if _, err := a.Lstat("manifest.json"); err == nil {
			if sources, err = readDocker(a); err != nil {
				return nil, err
			}
		}
	}
	if len(sources) == 0 {
		return nil, fmt.Errorf("%w: no named image in it (neither an OCI layout with image names nor an archive of docker save)", ErrArchive)
	}
	return sources, nil
}

func readMetadata(a *archive, name string, limit int) ([]byte, error) {
	f, err := a.Open(name)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrArchive, err)
	}
	defer f.Close()
	data, err := io.ReadAll(io.LimitReader(f, int64(limit)+1))
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrArchive, err)
	}
	if len(data) > limit {
		return nil, fmt.Errorf("%w: %s is larger than %d bytes", ErrArchive, name, limit)
	}
	if a.left -= len(data); a.left < 0 {
		return nil, fmt.Errorf("%w: manifests and configurations of more than %d bytes", ErrArchive, maxMetadata)
	}
	return data, nil
}

func layoutBlob(h v1.Hash) string { return path.Join("blobs", h.Algorithm, h.Hex) }

// readBlob reads a small blob of a layout and checks its digest.
func readBlob(a *archive, h v1.Hash, limit int) ([]byte, error) {
	data, err := readMetadata(a, layoutBlob(h), limit)
	if err != nil {
		return nil, err
	}
	return data, checkBlob("blob", data, h.String())
}

// readLayout reads the named images of an OCI layout.
func readLayout(a *archive) ([]source, error) {
	data, err := readMetadata(a, "index.json", maxManifest)
	if err != nil {
		return nil, err
	}
	index, err := v1.ParseIndexManifest(bytes.NewReader(data))
	if err != nil {
		return nil, fmt.Errorf("%w: index.json: %w", ErrArchive, err)
	}
	var sources []source
	for _, desc := range index.Manifests {
		ref := desc.Annotations[annotationName]
		if ref == "" {
			ref = desc.Annotations[annotationRefName]
		}
		if ref == "" {
			continue
		}
		full, err := Normalize(ref)
		if err != nil {
			return nil, err
		}
		src, err := layoutImage(a, desc, 0)
		if err != nil {
			return nil, fmt.Errorf("image %s: %w", full, err)
		}
		src.refs = []string{full}
		sources = append(sources, src)
	}
	return sources, nil
}

// layoutImage follows a descriptor, through indexes, to this machine's image.
func layoutImage(a *archive, desc v1.Descriptor, depth int) (source, error) {
	if depth > 4 {
		return source{}, fmt.Errorf("%w: indexes nested too deeply", ErrArchive)
	}
	data, err := readBlob(a, desc.Digest, maxManifest)
	if err != nil {
		return source{}, err
	}
	if desc.MediaType.IsIndex() {
		index, err := v1.ParseIndexManifest(bytes.NewReader(data))
		if err != nil {
			return source{}, fmt.Errorf("%w: index: %w", ErrArchive, err)
		}
		next, ok := choosePlatform(index.Manifests)
		if a.architecture != "" {
			next, ok = chooseVariant(index.Manifests, a.architecture, allVariants)
		}
		if !ok {
			return source{}, fmt.Errorf("%w: no image for linux/%s in it", ErrArchive, cmp.Or(a.architecture, runtime.GOARCH))
		}
		src, err := layoutImage(a, next, depth+1)
		src.indexes = slices.Insert(src.indexes, 0, data)
		return src, err
	}
	m, err := parseManifest(data)
	if err != nil {
		return source{}, err
	}
	config, err := readBlob(a, m.Config.Digest, maxConfig)
	if err != nil {
		return source{}, err
	}
	src := source{manifest: data, config: config}
	for _, l := range m.Layers {
		src.layers = append(src.layers, fileLayer(a, layoutBlob(l.Digest), l.Digest.String(), l.Size))
	}
	return src, nil
}

func fileLayer(a *archive, name, digest string, size int64) layerSource {
	return layerSource{digest: digest, size: size, open: func() (io.ReadCloser, error) {
		f, err := a.Open(name)
		if err != nil {
			return nil, fmt.Errorf("%w: %w", ErrArchive, err)
		}
		if st, err := f.Stat(); err != nil || !st.Mode().IsRegular() {
			return nil, errors.Join(fmt.Errorf("%w: %s is not a file", ErrArchive, name), err, f.Close())
		}
		return f, nil
	}}
}

// readDocker reads what docker save writes. It has no manifest that a
// registry would know: one is made, so that the image has a digest.
func readDocker(a *archive) ([]source, error) {
	data, err := readMetadata(a, "manifest.json", maxManifest)
	if err != nil {
		return nil, err
	}
	var list []imported.Entry
	if err := json.Unmarshal(data, &list); err != nil {
		return nil, fmt.Errorf("%w: manifest.json: %w", ErrArchive, err)
	}
	var sources []source
	for _, d := range list {
		if len(d.RepoTags) == 0 {
			continue
		}
		src := source{}
		for _, tag := range d.RepoTags {
			full, err := Normalize(tag)
			if err != nil {
				return nil, err
			}
			src.refs = append(src.refs, full)
		}
		if src.config, err = readMetadata(a, filepath.Clean(d.Config), maxConfig); err != nil {
			return nil, err
		}
		if err := src.dockerLayers(a, d.Layers); err != nil {
			return nil, err
		}
		if d.Original != "" {
			if err := src.keepOriginal(a, d.Original); err != nil {
				return nil, err
			}
		}
		sources = append(sources, src)
	}
	return sources, nil
}

func (src *source) dockerLayers(a *archive, names []string) error {
	cf, err := parseConfig(src.config)
	if err != nil {
		return err
	}
	if len(cf.RootFS.DiffIDs) != len(names) {
		return fmt.Errorf("%w: configuration lists %d layers, manifest.json %d", ErrArchive, len(cf.RootFS.DiffIDs), len(names))
	}
	hash, err := v1.NewHash(digestBytes(src.config))
	if err != nil {
		return err
	}
	m := v1.Manifest{
		SchemaVersion: 2, MediaType: types.OCIManifestSchema1,
		Config: v1.Descriptor{MediaType: types.OCIConfigJSON, Digest: hash, Size: int64(len(src.config))},
	}
	for i, name := range names {
		name = filepath.Clean(name)
		st, err := a.Stat(name)
		if errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("%w: layer %s is missing", ErrArchive, name)
		}
		if err != nil {
			return fmt.Errorf("%w: %w", ErrArchive, err)
		}
		src.layers = append(src.layers, fileLayer(a, name, "", st.Size()))
		m.Layers = append(m.Layers, v1.Descriptor{MediaType: types.OCIUncompressedLayer, Digest: cf.RootFS.DiffIDs[i], Size: st.Size()})
	}
	src.manifest, err = json.Marshal(m)
	return err
}
