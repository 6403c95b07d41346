package image

import (
	"archive/tar"
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

func must(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

// packageTree returns a layer like node_modules: text files of up to 4 KiB, 10 in each directory, 8 directories deep.
func packageTree(tb testing.TB, seed uint64, files int) []byte {
	random := rand.New(rand.NewPCG(seed, 0))
	var layer bytes.Buffer
	w := tar.NewWriter(&layer)
	name := ""
	descend := func(parts ...string) {
		for _, part := range parts {
			name += part + "/"
			must(tb, w.WriteHeader(&tar.Header{Name: name, Typeflag: tar.TypeDir, Mode: 0o755, ModTime: stamp}))
		}
	}
	descend("usr", "local", "lib", fmt.Sprint("app", seed), "node_modules")
	top := name
	for i := range files {
		switch {
		case i%50 == 0:
			name = top
			descend(fmt.Sprint("package", i), "dist", "first")
		case i%10 == 0:
			name = filepath.Dir(filepath.Clean(name)) + "/"
			descend(fmt.Sprint("part", i))
		}
		var text []byte
		for size := random.IntN(4 << 10); len(text) < size; {
			text = fmt.Appendf(text, "exports.name%d = require(%d);\n", random.IntN(1000), random.IntN(1000))
		}
		must(tb, w.WriteHeader(&tar.Header{Name: fmt.Sprint(name, i, ".js"), Size: int64(len(text)), Mode: 0o644, ModTime: stamp}))
		_, err := w.Write(text)
		must(tb, err)
	}
	must(tb, w.Close())
	return layer.Bytes()
}

// cpuOf returns the CPU time that this process and its children spend on work.
func cpuOf(tb testing.TB, work func()) time.Duration {
	used := func() (sum time.Duration) {
		for _, who := range []int{unix.RUSAGE_SELF, unix.RUSAGE_CHILDREN} {
			var u unix.Rusage
			must(tb, unix.Getrusage(who, &u))
			sum += time.Duration(u.Utime.Nano() + u.Stime.Nano())
		}
		return sum
	}
	before := used()
	work()
	return used() - before
}

// BenchmarkUnpack compares the CPU time for a layer of 20,000 small files with that of tar. Shepherd also verifies two
// digests and records the recipe. The files go to a tmpfs, where the file system hides least of the difference.
func BenchmarkUnpack(b *testing.B) {
	testenv.Root(b)
	plain := packageTree(b, 1, 20_000)
	diff := digestBytes(plain)
	b.Run("plain", func(b *testing.B) { benchmarkUnpack(b, plain, diff) })
	b.Run("gzip", func(b *testing.B) { benchmarkUnpack(b, gzipped(plain), diff) })
}

func benchmarkUnpack(b *testing.B, layer []byte, diff string) {
	program := testenv.Program(b, "tar")
	top := b.TempDir()
	must(b, unix.Mount("tmpfs", top, "tmpfs", 0, ""))
	defer func() { must(b, unix.Unmount(top, unix.MNT_DETACH)) }()
	archive, target, digest := filepath.Join(top, "layer"), filepath.Join(top, "tar"), digestBytes(layer)
	must(b, os.WriteFile(archive, layer, 0o600))
	s, err := Open(filepath.Join(top, "images"))
	must(b, err)
	var ours, theirs time.Duration
	for b.Loop() {
		st, err := s.stage()
		must(b, err)
		f, err := os.Open(archive)
		must(b, err)
		ours += cpuOf(b, func() {
			_, err := st.unpack(s.newBudget(b.Context()), f, digest, diff)
			must(b, err)
		})
		must(b, f.Close())
		st.close()

		must(b, os.Mkdir(target, 0o700))
		theirs += cpuOf(b, func() { must(b, exec.Command(program, "--numeric-owner", "-xf", archive, "-C", target).Run()) })
		must(b, os.RemoveAll(target))
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(ours.Seconds()/float64(b.N), "cpu-s")
	b.ReportMetric(theirs.Seconds()/float64(b.N), "tar-cpu-s")
	b.ReportMetric(float64(ours)/float64(theirs), "times-tar")
}
