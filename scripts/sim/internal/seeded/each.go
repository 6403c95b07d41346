package seeded

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/shepherd-project/shepherd/scripts/sim/internal/overlay"
)

// marker starts each line of the testing package that go test -json interprets.
const marker = "\x16"

const (
	noTests       = "testing: warning: no tests to run"
	progressEvery = time.Minute
)

// summary matches what a test binary says about all its tests.
var summary = regexp.MustCompile(`(?m)^\x16?(PASS|FAIL|` + noTests + `)\n`)

// Each stands in for a test binary that Job.Run has built: command is the binary with its arguments. A test
// gets a process of its own, because caches that an earlier test has filled would change its course.
// It lists the failures in the file failuresPath.
func Each(ctx context.Context, seeds Seeds, command []string, failuresPath string, out io.Writer) error {
	top, subtests := splitRun(flagValue(command, "-test.run"))
	prefix, quiet := "", false
	switch flagValue(command, "-test.v") {
	case "test2json":
		prefix = marker
	case "", "false": // a verbose test takes more locks when it logs, so all are verbose
		command, quiet = append(slices.Clone(command), "-test.v=true"), true
	}
	var (
		processes errgroup.Group
		mu        sync.Mutex
		failures  []failure
		ran       bool
	)
	processes.SetLimit(runtime.GOMAXPROCS(0))
	stopped := func() bool {
		mu.Lock()
		defer mu.Unlock()
		return len(failures) > 0 && flagValue(command, "-test.failfast") == "true"
	}
	for seed := seeds.First; seed < seeds.First+uint64(seeds.Count) && !stopped(); seed++ {
		for test := range strings.SplitSeq(strings.Trim(top, "^()$"), "|") {
			processes.Go(func() error {
				held := &heldOutput{reported: time.Now(), progress: func() error {
					mu.Lock()
					defer mu.Unlock()
					_, err := fmt.Fprintf(out, "%s is still running\n", test)
					return err
				}}
				passed, err := runOne(ctx, slices.Concat(command, []string{"-test.run=" + joinRun([]string{test}, subtests)}), seed, held)
				mu.Lock()
				defer mu.Unlock()
				output := held.text
				ran = ran || !bytes.Contains(output, []byte(noTests))
				if passed && quiet {
					output = nil
				}
				if err == nil && !passed {
					failures = append(failures, failure{test, seed})
					if !bytes.Contains(output, []byte("--- FAIL: "+test+" ")) { // the runtime has ended it
						output = fmt.Appendf(output, "%s--- FAIL: %s (0.00s)\n", prefix, test)
					}
				}
				_, writeErr := out.Write(summary.ReplaceAll(output, nil))
				return errors.Join(err, writeErr)
			})
		}
	}
	if err := processes.Wait(); err != nil {
		return err
	}
	if len(failures) > 0 {
		fmt.Fprintf(out, "%sFAIL\n", prefix)
		return errors.Join(fmt.Errorf("failed: %v", failures), writeFailures(failuresPath, failures))
	}
	if !ran {
		fmt.Fprintln(out, noTests)
	}
	_, err := fmt.Fprintf(out, "%sPASS\n", prefix)
	return err
}

func runOne(ctx context.Context, command []string, seed uint64, output io.Writer) (passed bool, err error) {
	// The names of temporary files come from the seed too, so they must never be taken.
	tmp, err := os.MkdirTemp(tempRoot(), "seeded-")
	if err != nil {
		return false, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(tmp)) }()
	cmd := exec.CommandContext(ctx, command[0], append(command[1:], "-test.parallel=1")...)
	// The memory limit is for what tests do outside their bubbles. A collection that it causes inside one spoils the replay.
	cmd.Env = slices.Concat(os.Environ(), overlay.Env,
		[]string{fmt.Sprint("SIM_SEED=", seed), "TMPDIR=" + tmp, "GOMEMLIMIT=3GiB", "GORACE=atexit_sleep_ms=0"})
	cmd.Stdout, cmd.Stderr = output, output
	err = cmd.Run()
	if _, failed := errors.AsType[*exec.ExitError](err); failed {
		return false, ctx.Err()
	}
	return err == nil, err
}

// heldOutput keeps the output of a process until it ends, so that the lines of two tests do not mix.
// While output comes, it reports progress: whoever watches for a hung test must hear of a slow one.
type heldOutput struct {
	text     []byte
	reported time.Time
	progress func() error
}

func (h *heldOutput) Write(p []byte) (int, error) {
	if h.text = append(h.text, p...); time.Since(h.reported) < progressEvery {
		return len(p), nil
	}
	h.reported = time.Now()
	return len(p), h.progress()
}

// tempRoot prefers a file system in memory: a disk would only take real time.
func tempRoot() string {
	const memory = "/dev/shm"
	if info, err := os.Stat(memory); err == nil && info.IsDir() && os.Getenv("TMPDIR") == "" {
		return memory
	}
	return os.TempDir()
}
