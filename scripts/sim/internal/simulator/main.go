//go:build simulation

// Command simulator runs one seed, and prints its trace.Result as JSON. It links only with the runtime
// of package overlay, so scripts/sim builds and starts it.
package main

import (
	"encoding/json"
	"flag"
	"io"
	"log"
	"log/slog"
	"os"
	"runtime"
	"syscall"
	"time"

	"k8s.io/klog/v2"

	"github.com/shepherd-project/shepherd/scripts/sim/internal/plan"
	"github.com/shepherd-project/shepherd/scripts/sim/internal/rt"
	"github.com/shepherd-project/shepherd/scripts/sim/internal/trace"
	"github.com/shepherd-project/shepherd/scripts/sim/internal/world"
)

const cpuSeconds, memoryBytes = 120, 3 << 30

func main() {
	seed := flag.Uint64("seed", 0, "the seed")
	faults := flag.String("faults", "none", "the list of faults")
	dir := flag.String("dir", "", "an empty directory for the disks")
	verbose := flag.Bool("v", false, "write the trace to standard error")
	flag.Parse()
	p := plan.New(*seed)
	check(p.SetFaults(*faults))
	// A run that loops in zero simulated time must end too.
	check(syscall.Setrlimit(syscall.RLIMIT_CPU, &syscall.Rlimit{Cur: cpuSeconds, Max: cpuSeconds}))
	check(syscall.Setrlimit(syscall.RLIMIT_DATA, &syscall.Rlimit{Cur: memoryBytes, Max: memoryBytes}))
	text := io.Discard
	if *verbose {
		text = rawWriter{}
	}
	prepareMemory()
	runtime.UnlockOSThread() // a package has locked it, and each step of the clock would then switch threads
	rt.Run(*seed, func() {
		time.Sleep(45 * time.Second) // so that a CronJob is due during the faults
		t := trace.New(text)
		log.SetOutput(t.Writer("log"))
		klog.SetSlogLogger(slog.Default()) // its own lines have the real process ID
		world.Run(p, *dir, t)
		check(json.NewEncoder(os.Stdout).Encode(t.Result()))
		os.Exit(0)
	})
}

// rawWriter writes to standard error without a lock, so it changes nothing in the run.
type rawWriter struct{}

func (rawWriter) Write(p []byte) (int, error) {
	defer rt.Process{}.Enter().Enter()
	return syscall.Write(syscall.Stderr, p)
}

func check(err error) {
	if err != nil {
		log.New(os.Stderr, "simulator: ", 0).Fatal(err)
	}
}
