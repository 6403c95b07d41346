package image

import (
	"bytes"
	"errors"
	"io"
	"slices"
	"testing"

	"github.com/google/go-containerregistry/pkg/v1/tarball"

	"github.com/shepherd-project/shepherd/api/wire/imported"
)

func TestUnaskedImportMovesNoTag(t *testing.T) {
	requireRoot(t)
	s := newStore(t)
	fixed := mustImport(t, s, dockerTar(t, "web:1", imageOf(t, tarOf(t, file("version", "fixed")))))
	old := dockerTar(t, "web:1", imageOf(t, tarOf(t, file("version", "old"))))
	if _, err := s.Import(Unasked(t.Context()), bytes.NewReader(old)); err == nil {
		t.Error("the copy has succeeded")
	}
	if img, err := s.Lookup("web:1"); err != nil || img.Digest != fixed.Digest {
		t.Errorf("the tag has %+v, %v", img, err)
	}
}

func TestExportKeepsTheDigest(t *testing.T) {
	requireRoot(t)
	twice := tarOf(t, file("a", "same"))
	img := imageOf(t, twice, tarOf(t, file("implied/b", "b")), twice, sparseLayer(t))
	for format, archive := range map[string][]byte{"oci": layoutTar(t, "web:1", img), "docker": dockerTar(t, "web:1", img)} {
		from := newStore(t)
		original := mustImport(t, from, archive)
		want := []imported.Held{{ID: imported.ID{Name: original.Ref, Digest: original.Digest}}}
		isSame := func(a, b imported.Held) bool { a.Idle = b.Idle; return a == b }
		for range 2 { // a restored image can be backed up
			var blobs, packed bytes.Buffer
			if err := errors.Join(from.Export(&blobs, original.Ref, original.Digest), imported.Pack(&packed, &blobs, want[0].ID)); err != nil {
				t.Fatalf("%s: %v", format, err)
			}
			from = newStore(t)
			mustImport(t, from, packed.Bytes())
			if got, err := from.Imported(); err != nil || !slices.EqualFunc(got, want, isSame) {
				t.Fatalf("%s: imported = %v, %v; want %v", format, got, err, want)
			}
			other, err := tarball.Image(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(packed.Bytes())), nil }, nil)
			if err != nil {
				t.Fatalf("%s: another reader of docker save: %v", format, err)
			}
			if id, err := other.ConfigName(); err != nil || id.String() != original.ID {
				t.Errorf("%s: another reader finds %v, %v; want %s", format, id, err, original.ID)
			}
		}
		if err := from.Export(io.Discard, original.Ref, original.ID); !errors.Is(err, ErrNotPresent) {
			t.Errorf("%s: export with another digest: %v, want ErrNotPresent", format, err)
		}
	}
}
