package image

import (
	"bytes"
	"context"
	"errors"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/host/disks"
	"github.com/shepherd-project/shepherd/agent/host/diskspace"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/api/wire/imported"
)

// keptFile is a disk's owner whose kept volume is one file.
type keptFile struct {
	disks.Unowned
	path string
}

func (k keptFile) Ask(_ context.Context, dir string, r diskspace.Request) error {
	space, err := disks.Measure(dir)
	if err != nil {
		return err
	}
	disk := diskspace.Disk{Space: space}
	if info, err := os.Stat(k.path); err == nil {
		disk.Kept = []diskspace.Kept{{Kind: diskspace.Volume, Name: k.path, Size: tree.Usage{Bytes: info.Size()}}}
	}
	switch plan := diskspace.Decide(disk, &r); {
	case plan.Refusal != nil:
		return plan.Refusal
	case len(plan.Erase) > 0:
		return os.Remove(k.path)
	}
	return nil
}

func (keptFile) Reclaimable(context.Context, string) tree.Usage { return tree.Usage{Bytes: 8 << 20} }

// The disk can spare 1 MiB, and has a kept volume of 8 MiB.
func TestKeptDataGoesOnlyForAnImportThatSucceeds(t *testing.T) {
	requireRoot(t)
	present, layer := noise(t, 2<<20), noise(t, 2<<20)
	archiveOf := func(layers ...[]byte) []byte { return dockerTar(t, "web:1", imageOf(t, layers...)) }
	zeros := func(size int) []byte { return tarOf(t, file("zeros", strings.Repeat("\x00", size))) }
	from := func(r io.Reader) func(*Store) error {
		return func(s *Store) error { _, err := s.Import(t.Context(), r); return err }
	}
	fromFile := func(archive []byte) func(*Store) error { return from(bytes.NewReader(archive)) }
	sound := archiveOf(layer)
	own, spoilt := contentOf(t, noise(t, 3500<<10)), contentOf(t, noise(t, 4<<20))
	spoilt.Layers[0].Open = own.Layers[0].Open
	twice := func(c imported.Content) func(*Store) error {
		return func(s *Store) error {
			if err := receive(t, s, "shop", c, 0); !errors.Is(err, ErrSendAgain) {
				return err
			}
			return receive(t, s, "shop", c, 0)
		}
	}
	flipped := bytes.Clone(sound)
	flipped[len(flipped)/2] ^= 1
	for name, c := range map[string]struct {
		send   func(*Store) error
		want   error
		erases bool
	}{
		"a file":              {send: fromFile(sound), erases: true},
		"a compressed file":   {send: fromFile(gzipped(archiveOf(zeros(3 << 20)))), erases: true},
		"a pipe":              {send: from(bytes.NewBuffer(sound)), want: ErrSendAgain, erases: true},
		"a small new layer":   {send: fromFile(archiveOf(present, noise(t, 100<<10)))},
		"a large new layer":   {send: fromFile(archiveOf(present, layer)), erases: true},
		"an upload":           {send: twice(own), erases: true},
		"a damaged upload":    {send: twice(spoilt), want: ErrDigest},
		"beyond the quota":    {send: twice(contentOf(t, noise(t, 6<<20))), want: ErrQuota},
		"no image":            {send: fromFile(layer), want: ErrArchive},
		"cut off":             {send: fromFile(sound[:len(sound)*3/4]), want: ErrArchive},
		"a cut pipe":          {send: from(bytes.NewBuffer(sound[:len(sound)*3/4])), want: ErrArchive},
		"damaged":             {send: fromFile(flipped), want: ErrDigest},
		"nothing new":         {send: fromFile(archiveOf(present))},
		"it expands too far":  {send: fromFile(gzipped(archiveOf(zeros(12 << 20)))), want: ErrNoSpace},
		"too large as a pipe": {send: from(bytes.NewBuffer(archiveOf(noise(t, 5<<20), noise(t, 5<<20)))), want: ErrNoSpace},
		"too large for a namespace": {
			send: func(s *Store) error { return receive(t, s, "shop", contentOf(t, noise(t, 10<<20)), 0) }, want: ErrNoSpace,
		},
	} {
		t.Run(name, func(t *testing.T) {
			dir := t.TempDir()
			check(t, unix.Mount("tmpfs", dir, "tmpfs", 0, "size=40m"))
			defer func() { check(t, unix.Unmount(dir, unix.MNT_DETACH)) }()
			cfg, kept := DefaultConfig(filepath.Join(dir, "images")), filepath.Join(dir, "kept")
			cfg.Disks = keptFile{path: kept}
			s, err := New(cfg)
			check(t, err)
			importLayers(t, s, "old", present)
			check(t, os.WriteFile(kept, make([]byte, 8<<20), 0o600))
			spare, err := disks.Spare(dir, diskspace.Image)
			check(t, err)
			other, err := os.Create(filepath.Join(dir, "other"))
			check(t, err)
			check(t, errors.Join(unix.Fallocate(int(other.Fd()), 0, 0, spare.Bytes-1<<20), other.Close()))

			err = c.send(s)
			if _, gone := os.Stat(kept); !errors.Is(err, c.want) || (gone != nil) != c.erases {
				t.Errorf("the import returns %v, want %v; the kept volume is erased: %v", err, c.want, gone != nil)
			}
		})
	}
}
