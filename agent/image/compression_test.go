package image

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/static"
	"github.com/google/go-containerregistry/pkg/v1/types"
)

// The files are from the programs xz and bzip2. Each has two streams, at levels 9 and 1, as
// parallel compressors write several.
func TestXzAndBzip2Archives(t *testing.T) {
	requireRoot(t)
	for _, name := range []string{"hello.tar.xz", "hello.tar.bz2"} {
		data, err := os.ReadFile(filepath.Join("testdata", name))
		check(t, err)
		s := newStore(t)
		_, err = s.Import(t.Context(), bytes.NewReader(data[:len(data)/3]))
		wantError(t, err, ErrArchive.Error())
		check(t, os.WriteFile(filepath.Join(s.cfg.Dir, name), data, 0o600))
		images, err := s.ImportDir(t.Context())
		if err != nil || len(images) != 1 {
			t.Fatalf("%s: %v, %v", name, images, err)
		}
		if got, err := os.ReadFile(filepath.Join(images[0].Layers[0], "f")); string(got) != "hello\n" {
			t.Errorf("%s: %q, %v", name, got, err)
		}
	}
	_, _, err := unpackLayer(bytes.NewReader(tarOf(t, file("BZh9", "not bzip2"))), t.TempDir(), testBudget(t, 1<<20), nil)
	check(t, err)
}

func TestXzLayerFromARegistryIsRefused(t *testing.T) {
	reg := newTestRegistry(t)
	data, err := os.ReadFile("testdata/hello.tar.xz")
	check(t, err)
	img, err := mutate.AppendLayers(empty.Image, static.NewLayer(data, types.DockerLayer))
	check(t, err)
	wantError(t, pullAlways(t, newStore(t), reg.push("app", img)), "gzip or zstd")
}
