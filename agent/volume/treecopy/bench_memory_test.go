package treecopy

import (
	"fmt"
	"io"
	"os"
	"strconv"
	"sync"
	"testing"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/host/disktest"
)

// BenchmarkMoveMemory reports the peak RSS of both ends of a whole move, of empty files on a tmpfs.
func BenchmarkMoveMemory(b *testing.B) {
	for _, files := range []int64{100_000, 1_000_000} {
		b.Run(fmt.Sprint(files, "empty"), func(b *testing.B) {
			from, to := disktest.Mount(b, "tmpfs", 4<<30), disktest.Mount(b, "tmpfs", 4<<30)
			workload{files: files}.create(b, from+"/data")
			var source, target int64
			for b.Loop() {
				sender, receiver := new(figures).runShepherd(b, os.Args[0], from+"/data", to+"/data", new(sync.Mutex), func() {})
				source = max(source, peakRSS(sender.Cmd))
				target = max(target, peakRSS(receiver.Cmd))
			}
			b.ReportMetric(float64(source)/1024, "source-MiB")
			b.ReportMetric(float64(target)/1024, "target-MiB")
		})
	}
}

// generatedNames is a directory with the names 0 to count-1, in descending order.
type generatedNames struct{ count int }

func (g *generatedNames) Readdirnames(n int) (names []string, err error) {
	if g.count == 0 {
		return nil, io.EOF
	}
	for range min(n, g.count) {
		g.count--
		names = append(names, strconv.Itoa(g.count))
	}
	return names, nil
}

// BenchmarkMoveListMemory reports the peak RSS of this process after it has made the lists of a generated tree, which
// would be too costly to create. The tree has the worst shape: one directory, and two names for each file.
func BenchmarkMoveListMemory(b *testing.B) {
	for _, count := range []int{1_000_000, 10_000_000} {
		b.Run(fmt.Sprint(count, "names"), func(b *testing.B) {
			for b.Loop() {
				listGenerated(b, count)
			}
			var usage unix.Rusage
			must(b, unix.Getrusage(unix.RUSAGE_SELF, &usage))
			b.ReportMetric(float64(usage.Maxrss)/1024, "MiB")
		})
	}
}

// listGenerated sorts the names, and writes a listing and a ledger of them.
func listGenerated(b *testing.B, count int) {
	l, err := newLister(nil, b.TempDir(), unlimited)
	must(b, err)
	l.useHashes(1, minBlockSize)
	w := l.newWalker(&pass{}, nil)
	defer w.listing.close()
	defer w.close()
	w.previous = &cursor{depth: endDepth}
	must(b, w.addRow(&row{name: ".", inode: inode{mode: unix.S_IFDIR}}, &unix.Stat_t{}))

	names, err := l.readNames(b.Context(), &generatedNames{count}, 0)
	must(b, err)
	defer names.close()
	var visited int
	must(b, names.eachBatch(batchSize(0), func(batch []string) error {
		for _, name := range batch {
			st := unix.Stat_t{Ino: uint64(visited % (count / 2)), Mode: unix.S_IFREG, Nlink: 2}
			visited++
			r := row{depth: 1, name: name, inode: inode{id: inodeID{number: st.Ino}, mode: st.Mode}}
			if err := w.recall(&r, &st); err != nil {
				return err
			}
			if err := w.addRow(&r, &st); err != nil {
				return err
			}
		}
		return nil
	}))
	must(b, w.listing.numberLinks(w.linked.count))

	known := l.newLedger()
	defer known.close()
	must(b, l.each(w.listing, func(item *listed) error { return known.add(item, version{}) }))
	if visited != count || known.links != int64(count/2) {
		b.Fatalf("the lists have %d names and %d linked inodes, want %d and half of that", visited, known.links, count)
	}
}
