// Command runtime measures how long a container takes from the order to start it
// until its exit is known, with this project's runtime and with peers in the same
// run, turn by turn: a program that does nothing, in namespaces and a cgroup of its
// own, with a seccomp filter where the peer's name does not say otherwise.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"slices"
	"sync"
	"syscall"
	"time"

	"github.com/shepherd-project/shepherd/scripts/benchmarks/internal/stats"
)

// runner starts containers of one kind. It is used by many goroutines at once.
type runner interface {
	// run starts a container and returns when its exit is known.
	run(ctx context.Context, worker int) error
	// processor is the processor time that all runs have taken so far.
	processor() (time.Duration, error)
	close() error
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "runtime:", err)
		os.Exit(1)
	}
}

func run(ctx context.Context) (err error) {
	shim := flag.String("shim", "bin/shepherd-shim", "the shim to measure")
	crun := flag.String("crun", "", "path of crun; empty skips it")
	runc := flag.String("runc", "", "path of runc; empty skips it")
	n := flag.Int("n", 100, "sequential container starts per runtime")
	many := flag.Int("many", 320, "concurrent container starts per runtime")
	width := flag.Int("width", 32, "concurrency of those starts")
	samples := flag.Bool("samples", true, "print every sample, in ms")
	flag.Parse()
	if flag.NArg() > 0 {
		return fmt.Errorf("unexpected argument %q", flag.Arg(0))
	}
	dir, err := os.MkdirTemp("", "runtime")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	root, err := makeRoot(dir)
	if err != nil {
		return err
	}
	kinds := []kind{{name: "shepherd", make: func() (runner, error) { return newOurs(dir, *shim, root, *width) }}}
	if *crun != "" {
		kinds = append(kinds,
			kind{name: "crun without seccomp", make: func() (runner, error) { return newPeer(dir, *crun, root, false) }},
			kind{name: "crun", make: func() (runner, error) { return newPeer(dir, *crun, root, true) }})
	}
	if *runc != "" {
		kinds = append(kinds, kind{name: "runc", make: func() (runner, error) { return newPeer(dir, *runc, root, true) }})
	}
	defer func() {
		for _, k := range kinds {
			if k.runner != nil {
				err = errors.Join(err, k.runner.close())
			}
		}
	}()
	for i := range kinds {
		r, err := kinds[i].make()
		if err != nil {
			return fmt.Errorf("%s: %w", kinds[i].name, err)
		}
		kinds[i].runner = r
	}
	fmt.Printf("%-22s %30s %14s %12s %22s\n", "start to known exit", "p50 / p90 / max, ms", "ours / theirs", "processor", fmt.Sprintf("a second, %d at once", *width))
	if err := oneByOne(ctx, kinds, *n); err != nil {
		return err
	}
	for i := range kinds {
		k := &kinds[i]
		rate, err := sideBySide(ctx, k.runner, *many, *width)
		if err != nil {
			return fmt.Errorf("%s: %w", k.name, err)
		}
		slices.Sort(k.times)
		at := func(p int) float64 { return float64(stats.Percentile(k.times, p).Microseconds()) / 1000 }
		ours := float64(stats.Median(kinds[0].times).Microseconds()) / 1000
		fmt.Printf("%-22s %12.1f / %5.1f / %6.1f %14.2f %9.1f ms %22.0f\n",
			k.name, at(50), at(90), at(100), ours/at(50), float64(k.cpu.Microseconds())/1000/float64(*n), rate)
		if *samples {
			for _, d := range k.times {
				fmt.Printf("%.1f ", float64(d.Microseconds())/1000)
			}
			fmt.Println()
		}
	}
	return nil
}

// kind is one runtime and what was measured of it.
type kind struct {
	name   string
	make   func() (runner, error)
	runner runner
	times  []time.Duration
	cpu    time.Duration
}

// oneByOne lets the kinds take turns, so that a busy minute meets all of them.
func oneByOne(ctx context.Context, kinds []kind, n int) error {
	for i := -3; i < n; i++ { // the first warm up
		for j := range kinds {
			k := &kinds[j]
			before, err := k.runner.processor()
			if err != nil {
				return err
			}
			start := time.Now()
			if err := k.runner.run(ctx, 0); err != nil {
				return fmt.Errorf("%s: %w", k.name, err)
			}
			took := time.Since(start)
			after, err := k.runner.processor()
			if err != nil {
				return err
			}
			if i >= 0 {
				k.times = append(k.times, took)
				k.cpu += after - before
			}
		}
	}
	return nil
}

// sideBySide tells how many containers a second start and end, width at once.
func sideBySide(ctx context.Context, r runner, n, width int) (float64, error) {
	errs := make([]error, width)
	start := time.Now()
	var wg sync.WaitGroup
	for w := range width {
		wg.Go(func() {
			for i := w; i < n && errs[w] == nil; i += width {
				errs[w] = r.run(ctx, w)
			}
		})
	}
	wg.Wait()
	return float64(n) / time.Since(start).Seconds(), errors.Join(errs...)
}
