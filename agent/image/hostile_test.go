package image

import (
	"archive/tar"
	"bytes"
	"compress/gzip"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/klauspost/compress/zstd"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/host/disks"
	"github.com/shepherd-project/shepherd/agent/image/imageformat"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// unused says that no container runs.
func unused() ([]string, error) { return nil, nil }

func testBudget(t *testing.T, limit int64) *budget {
	t.Helper()
	return &budget{ctx: t.Context(), dir: t.TempDir(), disks: disks.Unowned{}, limit: limit}
}

// sparseTar is a tar with a file of that size that is all hole, in the form GNU
// tar gives it.
func sparseTar(size int64) []byte {
	h := make([]byte, 512)
	copy(h, "hole")
	copy(h[100:], "0000644\x00")
	copy(h[108:], "0000000\x00")
	copy(h[116:], "0000000\x00")
	copy(h[124:], "00000000000\x00")
	copy(h[136:], "00000000000\x00")
	h[156] = 'S'
	copy(h[257:], "ustar  \x00")
	copy(h[386:], fmt.Sprintf("%011o\x00%011o\x00", size, 0)) // one empty piece at the end
	copy(h[483:], fmt.Sprintf("%011o\x00", size))
	copy(h[148:], "        ")
	sum := 0
	for _, b := range h {
		sum += int(b)
	}
	copy(h[148:], fmt.Sprintf("%06o\x00 ", sum))
	return append(h, make([]byte, 1024)...)
}

func gzipped(data ...[]byte) []byte {
	var buf bytes.Buffer
	for _, d := range data {
		w := gzip.NewWriter(&buf)
		w.Write(d)
		w.Close()
	}
	return buf.Bytes()
}

// written is what the files below dir hold, and how many there are.
func written(t *testing.T, dir string) (bytes int64, files int) {
	t.Helper()
	err := filepath.WalkDir(dir, func(_ string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		info, err := d.Info()
		if err == nil && !d.IsDir() {
			bytes += info.Size()
		}
		files++
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return bytes, files
}

// Whatever a layer claims, no more is received, expanded and written than is
// allowed.
func TestLayersCostWhatTheyMay(t *testing.T) {
	requireRoot(t)
	const limit = 1 << 20
	zeros := make([]byte, 8*limit)
	var many, deep, attributes []entry
	for i := range 2000 {
		many = append(many, entry{name: strconv.Itoa(i), typ: tar.TypeReg})
	}
	for i := range 20 {
		deep = append(deep, file(strconv.Itoa(i)+strings.Repeat("/d", maxDepth-1), ""))
	}
	for i := range 200 {
		attributes = append(attributes, entry{name: strconv.Itoa(i), typ: tar.TypeReg, pax: map[string]string{
			xattrRecord + "user.a": strings.Repeat("x", 3000)}})
	}
	zst, err := zstd.NewWriter(nil)
	if err != nil {
		t.Fatal(err)
	}
	cases := map[string][]byte{
		"a large file":           tarOf(t, file("big", strings.Repeat("0", limit))),
		"a sparse file":          sparseTar(256 << 20),
		"a gzipped sparse file":  gzipped(sparseTar(256 << 20)),
		"gzipped zeros":          gzipped(tarOf(t, file("f", "")), zeros),
		"zstd zeros":             zst.EncodeAll(append(tarOf(t, file("f", "")), zeros...), nil),
		"gzip members of no use": append(bytes.Repeat(gzipped(nil), limit/16), gzipped(tarOf(t, file("f", "")))...),
		"many empty files":       tarOf(t, many...),
		"many directories":       tarOf(t, deep...),
		"many attributes":        tarOf(t, attributes...),
	}
	for title, data := range cases {
		t.Run(title, func(t *testing.T) {
			dir := t.TempDir()
			_, _, err := unpackLayer(bytes.NewReader(data), dir, testBudget(t, limit), nil)
			if !errors.Is(err, ErrArchive) {
				t.Errorf("error %v, want ErrArchive", err)
			}
			if n, files := written(t, dir); n > limit || files > limit/entryCost {
				t.Errorf("wrote %d bytes in %d files", n, files)
			}
		})
	}
}

func TestZstdWindowIsBounded(t *testing.T) {
	w, err := zstd.NewWriter(nil, zstd.WithWindowSize(2*imageformat.MaxWindow), zstd.WithSingleSegment(false))
	if err != nil {
		t.Fatal(err)
	}
	var buf bytes.Buffer
	w.Reset(&buf)
	_, err = w.Write(tarOf(t, file("f", "")))
	if err = errors.Join(err, w.Flush(), w.Close()); err != nil { // a frame whose size is not known when it begins
		t.Fatal(err)
	}
	if _, _, err := unpackLayer(&buf, t.TempDir(), testBudget(t, 1<<30), nil); !errors.Is(err, ErrArchive) {
		t.Fatalf("error %v, want ErrArchive", err)
	}
}

func TestFullDiskIsNotTheArchivesFault(t *testing.T) {
	testenv.Root(t)
	tmp := mount(t, "tmpfs", "size=4m")
	s, err := Open(tmp)
	check(t, err)
	try := func(size int) {
		t.Helper()
		_, err := s.Import(t.Context(), bytes.NewReader(tarOf(t, file("a", strings.Repeat("0", size)))))
		if !errors.Is(err, ErrNoSpace) || errors.Is(err, ErrArchive) {
			t.Errorf("error %v, want ErrNoSpace alone", err)
		}
	}
	try(5 << 20) // more than there is
	if err := os.WriteFile(filepath.Join(tmp, "others"), make([]byte, 4<<20-100<<10), 0o600); err != nil {
		t.Fatal(err)
	}
	try(1) // it would fit, into what is kept for all else
}

// An image of a whole root file system holds device nodes.
func TestDeviceNodesAreLeftOut(t *testing.T) {
	requireRoot(t)
	s := newStore(t)
	layer := tarOf(t, dir("dev"), file("dev/log", "kept"),
		entry{name: "dev/sda", typ: tar.TypeBlock}, entry{name: "dev/mem", typ: tar.TypeChar},
		entry{name: "dev/also-mem", typ: tar.TypeLink, link: "dev/mem"})
	images, err := s.Import(t.Context(), bytes.NewReader(layoutTar(t, "root:1", imageOf(t, layer))))
	if err != nil {
		t.Fatal(err)
	}
	if len(images) != 1 || images[0].Devices != 3 {
		t.Fatalf("%+v: want 3 device nodes left out", images)
	}
	left, err := os.ReadDir(filepath.Join(images[0].Layers[0], "dev"))
	if err != nil || len(left) != 1 || left[0].Name() != "log" {
		t.Fatalf("/dev holds %v, %v", left, err)
	}
}

func TestHugeMetadataIsRefused(t *testing.T) {
	requireRoot(t)
	good := imageOf(t, tarOf(t, file("f", "1")))
	thick := good
	for range maxLayers {
		var err error
		if thick, err = appendLayer(thick, tarOf(t, file("f", "1"))); err != nil {
			t.Fatal(err)
		}
	}
	elements := strings.Repeat("{},", maxManifest/3)
	for title, data := range map[string][]byte{
		"too many layers": layoutTar(t, "x:1", thick),
		"index":           tarOf(t, file("index.json", `{"manifests":[`+elements+`{}]}`)),
		"docker manifest": tarOf(t, file("manifest.json", "["+elements+"{}]")),
	} {
		if _, err := newStore(t).Import(t.Context(), bytes.NewReader(data)); !errors.Is(err, ErrArchive) {
			t.Errorf("%s: error %v, want ErrArchive", title, err)
		}
	}
}

// What a refused image has left stops no start, however deep it is, and goes
// with the next sweep.
func TestLeftoversStopNoStart(t *testing.T) {
	requireRoot(t)
	s := newStore(t)
	live, err := s.stage()
	if err != nil {
		t.Fatal(err)
	}
	defer live.close()
	dead := filepath.Join(s.cfg.Dir, "tmp", "stage-dead")
	if err := os.Mkdir(dead, 0o700); err != nil {
		t.Fatal(err)
	}
	var old unix.Rlimit
	if err := unix.Getrlimit(unix.RLIMIT_NOFILE, &old); err != nil {
		t.Fatal(err)
	}
	if err := unix.Setrlimit(unix.RLIMIT_NOFILE, &unix.Rlimit{Cur: 128, Max: old.Max}); err != nil {
		t.Fatal(err)
	}
	defer unix.Setrlimit(unix.RLIMIT_NOFILE, &old)
	deep := dead
	for range 200 {
		deep += "/d"
	}
	if err := os.MkdirAll(deep, 0o700); err != nil {
		t.Fatal(err)
	}
	again, err := Open(s.cfg.Dir)
	if err != nil {
		t.Fatal(err)
	}
	if err := again.Sweep(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := os.Stat(dead); !errors.Is(err, fs.ErrNotExist) {
		t.Errorf("abandoned staging is still there: %v", err)
	}
	if _, err := os.Stat(live.dir); err != nil {
		t.Errorf("staging in use was removed: %v", err)
	}
}

// A layer that a container begins to use while it is being removed stays.
func TestPruneKeepsWhatIsUsed(t *testing.T) {
	requireRoot(t)
	s := newStore(t)
	images, err := s.Import(t.Context(), bytes.NewReader(layoutTar(t, "x:1", imageOf(t,
		tarOf(t, file("a", "1")), tarOf(t, file("b", "1")), tarOf(t, file("c", "1"))))))
	if err != nil {
		t.Fatal(err)
	}
	if err := s.Remove("x:1"); err != nil {
		t.Fatal(err)
	}
	layers := images[0].Layers
	looks := 0
	n, err := s.Prune(func() ([]string, error) { looks++; return layers[:looks], nil })
	if err != nil || n != 1 {
		t.Fatalf("%d layers removed, %v; want 1", n, err)
	}
	for i, l := range layers {
		if _, err := os.Stat(l); (err == nil) != (i < 2) {
			t.Errorf("layer %d: %v", i, err)
		}
	}
}
