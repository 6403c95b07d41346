package image

import (
	"archive/tar"
	"bytes"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

const (
	fuzzBudget = 1 << 20   // bytes that an input may cost the disk
	fuzzMemory = 192 << 20 // bytes that may be allocated for it, one after the other
	fuzzTime   = 10 * time.Second
)

// frugal runs fn and fails when it takes more memory or processor time than
// any input may. The time is the process's own: a busy machine does not count.
func frugal(t *testing.T, fn func()) {
	t.Helper()
	var before, after runtime.MemStats
	runtime.ReadMemStats(&before)
	began := processorTime(t)
	fn()
	took := processorTime(t) - began
	runtime.ReadMemStats(&after)
	if n := after.TotalAlloc - before.TotalAlloc; n > fuzzMemory {
		t.Errorf("allocated %d MB", n>>20)
	}
	if took > fuzzTime {
		t.Errorf("took %v of processor time", took)
	}
}

func processorTime(t *testing.T) time.Duration {
	t.Helper()
	var u unix.Rusage
	if err := unix.Getrusage(unix.RUSAGE_SELF, &u); err != nil {
		t.Fatal(err)
	}
	return time.Duration(u.Utime.Nano() + u.Stime.Nano())
}

func addLayerSeeds(f *testing.F) {
	f.Add([]byte(nil))
	f.Add(sparseTar(256 << 20))
	f.Add(gzipped(sparseTar(256<<20), sparseTar(1)))
	var buf bytes.Buffer
	tw := tar.NewWriter(&buf)
	for _, h := range []tar.Header{
		{Name: "a/b/", Typeflag: tar.TypeDir, Mode: 0o755},
		{Name: "a/b/link", Typeflag: tar.TypeSymlink, Linkname: "../../.."},
		{Name: "a/b/link/out", Typeflag: tar.TypeReg},
		{Name: "a/.wh.b", Typeflag: tar.TypeReg},
		{Name: "a/.wh..wh..opq", Typeflag: tar.TypeReg},
		{Name: "a/hard", Typeflag: tar.TypeLink, Linkname: "a/b/link"},
		{Name: "a/dev", Typeflag: tar.TypeChar},
		{Name: "fifo", Typeflag: tar.TypeFifo, PAXRecords: map[string]string{xattrRecord + "user.x": "y"}},
		{Name: strings.Repeat("deep/", 60) + "er", Typeflag: tar.TypeReg},
	} {
		if err := tw.WriteHeader(&h); err != nil {
			f.Fatal(err)
		}
		f.Add(bytes.Clone(buf.Bytes()))
	}
}

// FuzzUnpackLayer: no layer costs more than it may, and none writes outside of
// its directory.
func FuzzUnpackLayer(f *testing.F) {
	testenv.Root(f)
	addLayerSeeds(f)
	f.Fuzz(func(t *testing.T, data []byte) {
		top := t.TempDir()
		dir := filepath.Join(top, "layer")
		if err := os.Mkdir(dir, 0o755); err != nil {
			t.Fatal(err)
		}
		b := testBudget(t, fuzzBudget)
		frugal(t, func() { _, _, _ = unpackLayer(bytes.NewReader(data), dir, b, nil) })
		if left, err := os.ReadDir(top); err != nil || len(left) != 1 {
			t.Errorf("beside the layer there is %v, %v", left, err)
		}
		if n, files := written(t, dir); n > fuzzBudget || files > fuzzBudget/entryCost+1 {
			t.Errorf("wrote %d bytes in %d files", n, files)
		}
	})
}

// FuzzMetadata: no index, manifest, configuration or list of credentials takes
// much to read, however it is nested.
func FuzzMetadata(f *testing.F) {
	many := strings.Repeat("{},", maxManifest/6-20)
	for _, seed := range []string{
		`{"manifests":[{"digest":"sha256:00","annotations":{"org.opencontainers.image.ref.name":"x:1"}}]}`,
		`[{"Config":"c.json","RepoTags":["x:1"],"Layers":["l.tar"]}]`,
		`{"layers":[` + many + `{}],"manifests":[` + many + `{}]}`,
		strings.Repeat("[", 20000), `{"auths":{"*.x":{"auth":"YTpi"}}}`,
		`{"rootfs":{"diff_ids":["sha256:00"]},"config":{"Env":["A=b"],"Labels":{"a":"b"}}}`,
	} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		if len(data) > maxManifest {
			return
		}
		dir := t.TempDir()
		for _, name := range []string{"index.json", "manifest.json", "c.json", "l.tar"} {
			if err := os.WriteFile(filepath.Join(dir, name), data, 0o600); err != nil {
				t.Fatal(err)
			}
		}
		root, err := os.OpenRoot(dir)
		if err != nil {
			t.Fatal(err)
		}
		defer root.Close()
		for _, read := range []func(){
			func() { _, _ = readArchive(root) },
			func() { _ = root.Remove("index.json"); _, _ = readArchive(root) }, // now it is one of docker save
			func() { _, _ = parseManifest(data) },
			func() { _, _ = parseConfig(data) },
			func() { _ = new(Keyring).Add(data) },
		} {
			frugal(t, read)
		}
	})
}
