package image

import (
	"archive/tar"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/agent/image/imageformat"
	"github.com/shepherd-project/shepherd/api/wire/imported"
)

// Import reads an archive, an OCI layout or what docker save writes, plain or
// compressed, and adds all images in it. It returns them by their references.
// When it fails nothing has changed. It takes any architecture, because a restore must bring back what a node had.
func (s *Store) Import(ctx context.Context, r io.Reader) ([]*Image, error) {
	return s.importArchive(ctx, r, func(*source) error { return nil })
}

// ImportIf is Import, unless an image is for another CPU, or allow refuses a reference with its manifest's digest.
func (s *Store) ImportIf(ctx context.Context, r io.Reader, allow func(ref, digest string) error) ([]*Image, error) {
	return s.importArchive(ctx, r, func(src *source) error {
		for _, ref := range src.refs {
			if err := allow(ref, digestBytes(src.manifest)); err != nil {
				return err
			}
		}
		return src.checkArchitecture()
	})
}

func (s *Store) importArchive(ctx context.Context, r io.Reader, check func(*source) error) ([]*Image, error) {
	return twiceIfNeeded(r, func() ([]*Image, error) { return s.importOnce(ctx, r, check) })
}

func (s *Store) importOnce(ctx context.Context, r io.Reader, check func(*source) error) ([]*Image, error) {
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
	sources, err := readArchive(root)
	if err != nil {
		return nil, err
	}
	for i := range sources {
		src := &sources[i]
		if src.access, err = src.importAccess(); err != nil {
			return nil, err
		}
		if err := check(src); err != nil {
			return nil, err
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
	plain, closePlain, err := imageformat.Decompress(b.read(r))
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

// extractedFiles is an archive that extractArchive has written.
type extractedFiles struct{ root *os.Root }

func (e extractedFiles) Open(name string) (io.ReadCloser, int64, error) {
	f, err := e.root.Open(name)
	if err != nil {
		return nil, 0, err
	}
	info, err := f.Stat()
	if err != nil || !info.Mode().IsRegular() {
		return nil, 0, errors.Join(fmt.Errorf("%s is not a file", name), err, f.Close())
	}
	return f, info.Size(), nil
}

// readArchive returns this machine's images of an extracted archive.
func readArchive(root *os.Root) (sources []source, err error) {
	images, err := imageformat.Read(extractedFiles{root}, "")
	for _, img := range images {
		src := source{refs: img.Refs, manifest: img.Manifest, config: img.Config, indexes: img.Indexes}
		for _, l := range img.Layers {
			src.layers = append(src.layers, layerSource{digest: l.Digest, size: l.Size, open: l.Open})
		}
		sources = append(sources, src)
	}
	return sources, err
}

// checkArchitecture refuses an image that this machine cannot run.
func (src *source) checkArchitecture() error {
	cf, err := parseConfig(src.config)
	if err == nil && !imported.RunsOn(cf.Architecture(), runtime.GOARCH) {
		return imported.WrongArchitecture(src.refs[0], cf.Architecture(), []string{runtime.GOARCH})
	}
	return err
}
