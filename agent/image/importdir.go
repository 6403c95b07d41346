package image

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
)

var archiveName = regexp.MustCompile(`\.(tar(\.(gz|zst|xz|bz2))?|tgz|tzst|txz|tbz2?)$`)

// ImportDir imports the archives (*.tar, plain or compressed) that lie in the store's
// directory and were not imported before, and returns the images that
// came. One that is refused is reported, remembered and not tried again until
// it changes; the others are imported all the same.
func (s *Store) ImportDir(ctx context.Context) ([]*Image, error) {
	entries, err := os.ReadDir(s.cfg.Dir)
	if err != nil {
		return nil, fmt.Errorf("list image directory: %w", err)
	}
	var images []*Image
	var errs []error
	for _, e := range entries {
		if !e.Type().IsRegular() || !archiveName.MatchString(e.Name()) {
			continue
		}
		got, err := s.importFile(ctx, e.Name())
		if err != nil {
			errs = append(errs, fmt.Errorf("import %s: %w", e.Name(), err))
		}
		images = append(images, got...)
	}
	return images, errors.Join(errs...)
}

func (s *Store) importFile(ctx context.Context, base string) ([]*Image, error) {
	f, err := os.Open(filepath.Join(s.cfg.Dir, base))
	if err != nil {
		return nil, err
	}
	defer f.Close()
	st, err := f.Stat()
	if err != nil {
		return nil, err
	}
	mark := importedFile{Size: st.Size(), ModTime: st.ModTime().UnixNano()}
	t, err := s.refs.load()
	if err != nil {
		return nil, err
	}
	if old, ok := t.Imported[base]; ok && old.Size == mark.Size && old.ModTime == mark.ModTime {
		return nil, nil
	}
	images, err := s.ImportIf(ctx, f, func(_, _ string) error { return nil })
	if ctx.Err() != nil {
		return nil, ctx.Err()
	}
	if errors.Is(err, ErrNoSpace) {
		return nil, err // it may be good: it is tried again
	}
	if err != nil {
		mark.Error = err.Error()
	}
	return images, errors.Join(err, s.refs.update(func(t *table) error {
		t.Imported[base] = mark
		return nil
	}))
}
