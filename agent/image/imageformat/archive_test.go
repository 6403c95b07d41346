package imageformat

import (
	"archive/tar"
	"bytes"
	"errors"
	"io"
	"os"
	"strings"
	"testing"
)

// archiveOf takes NAME=CONTENT for a file, and NAME>TARGET for a symlink.
func archiveOf(t testing.TB, entries ...string) []byte {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for _, text := range entries {
		name, content, isFile := strings.Cut(text, "=")
		h := &tar.Header{Name: name, Size: int64(len(content))}
		if !isFile {
			h.Typeflag = tar.TypeSymlink
			h.Name, h.Linkname, _ = strings.Cut(text, ">")
		}
		headerErr := w.WriteHeader(h)
		if _, err := io.WriteString(w, content); errors.Join(headerErr, err) != nil {
			t.Fatal(headerErr, err)
		}
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return archive.Bytes()
}

var dockerFiles = []string{
	`manifest.json=[{"Config":"c:json","RepoTags":["web:1"],"Layers":["b/layer.tar"]}]`, "./a/layer.tar=layer",
	`c:json={"architecture":"aarch64","rootfs":{"diff_ids":["` + Digest([]byte("layer")) + `"]}}`,
}

func TestClientReadsAnArchiveWithoutItsFileSystem(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	for link, works := range map[string]bool{"../a/layer.tar": true, "layer.tar": false, "../../a/layer.tar": false, "none": false} {
		archive, err := OpenArchive(t.Context(), bytes.NewReader(archiveOf(t, append(dockerFiles, "b/layer.tar>"+link)...)))
		if err != nil {
			t.Fatal(err)
		}
		images, err := archive.Images("amd64")
		if (err == nil) != works {
			t.Fatalf("a layer that links to %s: %v", link, err)
		}
		if works {
			layer, err := images[0].Layers[0].Open()
			if err != nil {
				t.Fatal(err)
			}
			if content, err := io.ReadAll(layer); string(content) != "layer" || images[0].Architecture != "arm64" {
				t.Errorf("the layer is %q, %v, for %s", content, err, images[0].Architecture)
			}
		}
		if err := archive.Close(); err != nil {
			t.Error(err)
		}
	}
	for _, bad := range [][]byte{nil, []byte("no archive"), archiveOf(t, "a=1", "a=2"), archiveOf(t, "a=content")[:515]} {
		if _, err := OpenArchive(t.Context(), bytes.NewReader(bad)); !errors.Is(err, ErrArchive) {
			t.Errorf("%.20q: %v", bad, err)
		}
	}
	if left, err := os.ReadDir(dir); len(left) > 0 || err != nil {
		t.Errorf("the temporary directory has %v, %v", left, err)
	}
}

// FuzzArchive requires a refusal or images with names.
func FuzzArchive(f *testing.F) {
	f.Add(archiveOf(f, append(dockerFiles, "b/layer.tar>../a/layer.tar")...))
	f.Fuzz(func(t *testing.T, data []byte) {
		archive, err := Inspect(t.Context(), bytes.NewReader(data))
		if err != nil {
			return
		}
		defer archive.Close()
		if images, err := archive.Images("amd64"); err == nil && (len(images) == 0 || len(images[0].Names) == 0) {
			t.Errorf("the images are %+v", images)
		}
	})
}
