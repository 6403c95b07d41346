package treecopy

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/host/disktest"
	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

var moveTools = flag.String("move-tools", "shepherd,rsync,rsync-plain",
	"what BenchmarkMove compares; an absolute path is this package's test program from another commit")

// workload is a volume of equal files, and a program that rewrites random parts of them.
type workload struct {
	name            string
	files, size     int64
	writesPerSecond int
}

// BenchmarkMove moves a busy volume between two ext4 file systems, by turns with Shepherd and with rsync.
// Each copies while the writer runs, and again when it has stopped. All times include the sync of the target.
func BenchmarkMove(b *testing.B) {
	testenv.Programs(b, "fstrim", "losetup", "findmnt")
	b.Setenv("LD_LIBRARY_PATH", testenv.Fetched(b, "rsync")+"/lib")
	for _, w := range []workload{
		{"1GiB", 1, 1 << 30, 2000}, {"100000files", 100_000, 1 << 10, 100},
		{"10GiB", 1, 10 << 30, 2000}, {"1000000files", 1_000_000, 1 << 10, 100},
	} {
		b.Run(w.name, func(b *testing.B) {
			from, to := benchmarkDisk(b), benchmarkDisk(b)
			w.create(b, from+"/data")
			tools := strings.Split(*moveTools, ",")
			samples := map[string][]float64{}
			for b.Loop() {
				for _, tool := range tools {
					figures := w.measure(b, tool, from, to)
					fmt.Printf("%s %s: %.2f\n", w.name, tool, figures.values())
					for i, value := range figures.values() {
						unit := filepath.Base(tool) + "-" + figureNames[i]
						samples[unit] = append(samples[unit], value)
					}
				}
				tools = append(tools[1:], tools[0])
			}
			for unit, values := range samples {
				b.ReportMetric(slices.Sorted(slices.Values(values))[len(values)/2], unit)
			}
			b.ReportMetric(0, "ns/op")
		})
	}
}

func rsyncPath(b *testing.B) string { return testenv.Fetched(b, "rsync") + "/rsync" }

func benchmarkDisk(b *testing.B) string {
	disk := disktest.Mount(b, "ext4", 24<<30)
	// Otherwise the page cache holds everything twice.
	must(b, exec.Command("sh", "-c", `losetup --direct-io=on "$(findmnt -no SOURCE "$0")"`, disk).Run())
	return disk
}

func (w workload) path(dir string, file int64) string {
	return fmt.Sprintf("%s/%d/%d", dir, file/1000, file)
}

func (w workload) create(b *testing.B, dir string) {
	for file := range w.files {
		if file%1000 == 0 {
			must(b, os.MkdirAll(fmt.Sprint(dir, "/", file/1000), 0o755))
		}
		if w.size == 0 {
			must(b, unix.Mknod(w.path(dir, file), unix.S_IFREG|0o600, 0))
		}
		for offset := int64(0); offset < w.size; offset += 1 << 20 {
			must(b, disktest.WriteAt(w.path(dir, file), disktest.Random(int(min(w.size, 1<<20))), offset))
		}
	}
}

// write runs until ctx ends.
func (w workload) write(ctx context.Context, dir string, frozen *sync.Mutex) error {
	const ticksPerSecond = 20
	length := min(w.size, pageSize)
	for ticks := time.Tick(time.Second / ticksPerSecond); ctx.Err() == nil; <-ticks {
		for range w.writesPerSecond / ticksPerSecond {
			path, offset := w.path(dir, rand.Int64N(w.files)), rand.Int64N(w.size/length)*length
			frozen.Lock()
			err := disktest.WriteAt(path, disktest.Random(int(length)), offset)
			frozen.Unlock()
			if err != nil {
				return err
			}
		}
	}
	return nil
}

type figures struct {
	ahead, pause, cpu time.Duration
	// rss is that of the largest process, in KiB. A child starts with the value of its parent.
	rss int64
}

var figureNames = []string{"total-s", "ahead-s", "pause-s", "cpu-s", "MiB"}

func (f *figures) values() []float64 {
	total := f.ahead + f.pause
	return []float64{total.Seconds(), f.ahead.Seconds(), f.pause.Seconds(), f.cpu.Seconds(), float64(f.rss) / 1024}
}

func (f *figures) wait(b *testing.B, cmd *exec.Cmd) {
	must(b, cmd.Wait())
	f.cpu += cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	f.rss = max(f.rss, peakRSS(cmd))
}

// peakRSS is in KiB.
func peakRSS(ended *exec.Cmd) int64 { return ended.ProcessState.SysUsage().(*syscall.Rusage).Maxrss }

func syncDisk(b *testing.B, disk string) {
	dir, err := os.Open(disk)
	must(b, err, unix.Syncfs(int(dir.Fd())), dir.Close())
}

func (w workload) measure(b *testing.B, tool, from, to string) *figures {
	source, target := from+"/data", to+"/data"
	syncDisk(b, from)
	ctx, cancel := context.WithCancel(b.Context())
	defer cancel()
	var frozen sync.Mutex
	written := make(chan error, 1)
	go func() { written <- w.write(ctx, source, &frozen) }()

	f, start := &figures{}, time.Now()
	stopWriter := func() {
		f.ahead = time.Since(start)
		cancel()
		must(b, <-written)
		start = time.Now()
	}
	switch {
	case tool == "shepherd":
		f.runShepherd(b, os.Args[0], source, target, &frozen, stopWriter)
	case filepath.IsAbs(tool):
		f.runShepherd(b, tool, source, target, &frozen, stopWriter)
	default:
		f.runRsync(b, tool, source, target)
		stopWriter()
		f.runRsync(b, tool, source, target, "--checksum", "--delete")
	}
	f.pause = time.Since(start)

	// This also leaves the source in the page cache for the next tool.
	differences, err := exec.Command(rsyncPath(b), "-aHAXnic", "--delete", source+"/", target).CombinedOutput()
	if err != nil || len(differences) > 0 {
		b.Fatalf("the copy of %s differs: %v\n%.1000s", tool, err, differences)
	}
	must(b, tree.Remove(b.Context(), target))
	syncDisk(b, to)
	must(b, exec.Command("fstrim", to).Run())
	return f
}

// process is a role of bench_roles_test.go, which talks in lines.
type process struct {
	*exec.Cmd
	*bufio.Scanner
	say func(string)
}

func startRole(b *testing.B, program string, args ...string) process {
	cmd := exec.CommandContext(b.Context(), program, append([]string{roleArgument}, args...)...)
	cmd.Stderr = os.Stderr
	in, errIn := cmd.StdinPipe()
	out, errOut := cmd.StdoutPipe()
	must(b, errIn, errOut, cmd.Start())
	return process{cmd, bufio.NewScanner(out), func(line string) {
		_, err := fmt.Fprintln(in, line)
		must(b, err)
	}}
}

// runShepherd returns the processes, which have ended.
func (f *figures) runShepherd(
	b *testing.B, program, source, target string, frozen *sync.Mutex, stopWriter func(),
) (sender, receiver process) {
	receiver = startRole(b, program, "receive", target)
	sender = startRole(b, program, "send", source)
	introduce(receiver, sender)
	for sender.Scan() {
		if sender.Text() == "stop" {
			stopWriter()
		}
		frozen.Lock()
		sender.say("done")
		frozen.Unlock()
	}
	f.wait(b, sender.Cmd)
	f.wait(b, receiver.Cmd)
	return sender, receiver
}

// introduce does what the cluster does for two nodes.
func introduce(listener, dialer process) {
	dialer.Scan()
	listener.say(dialer.Text())
	listener.Scan()
	dialer.say(listener.Text())
}

// runRsync gives rsync a remote shell. That of "rsync" relays over Shepherd's kind of connection, as ssh would.
// That of "rsync-plain" only starts the other end, which then has neither a network nor encryption.
func (f *figures) runRsync(b *testing.B, tool, source, target string, flags ...string) {
	self, err := os.Executable()
	must(b, err)
	shell := strings.Join([]string{self, roleArgument, tool}, " ")
	flags = append(flags, "-aHAXS", "-e", shell, "--rsync-path", rsyncPath(b), source+"/", "node:"+target)
	cmd := exec.CommandContext(b.Context(), rsyncPath(b), flags...)
	cmd.Stderr = os.Stderr
	must(b, cmd.Start())
	f.wait(b, cmd)
	syncDisk(b, target)
}
