package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"runtime"
	"strings"
	"sync"
	"time"
)

const (
	// testsPerCore is how many tests a search runs at once on each core. They are each other's load.
	testsPerCore  = 3
	progressEvery = time.Minute
)

var errSearchFailed = errors.New("the search has found failures: find the cause of each, in the test or the product")

// search repeats the gate's tests to find those that pass by luck. It neither reads nor writes the record.
func (g gate) search(ctx context.Context, opts options, out io.Writer) (err error) {
	p, err := readProject()
	if err != nil {
		return err
	}
	jobs, err := g.plan(p, opts.words)
	if err != nil {
		return err
	}
	subjects, err := selectSubjects(jobs, opts)
	if err != nil {
		return err
	}
	if opts.list {
		for _, s := range subjects {
			fmt.Fprintln(out, s)
		}
	}
	fmt.Fprintf(out, "%d tests to repeat\n", len(subjects))
	if opts.list || len(subjects) == 0 {
		return nil
	}
	dir, err := os.MkdirTemp("", "shepherd-repeat-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	if err := buildBinaries(ctx, subjects, dir, out); err != nil {
		return err
	}
	cores := runtime.GOMAXPROCS(0)
	q := newFairQueue(subjects, opts.repeat, cores*testsPerCore, min(cores, maxClusters))
	defer context.AfterFunc(ctx, q.close)()
	var workers sync.WaitGroup
	for range cores * testsPerCore {
		workers.Go(func() {
			for t, ok := q.next(); ok; t, ok = q.next() {
				q.finish(t, t.run(ctx, opts.gate, out))
				q.printProgress(out)
			}
		})
	}
	workers.Wait()
	err = g.reportSearch(out, subjects)
	if ctx.Err() != nil {
		return errors.Join(err, errors.New("the search was interrupted"))
	}
	return err
}

// run runs a test several times in one process, until it fails.
func (t turn) run(ctx context.Context, gateName string, out io.Writer) (r turnResult) {
	s := t.subject
	var failed []failure
	events := newReader(s.tier, io.Discard, func(_, test string, o outcome) {
		failed = append(failed, o.failures...)
		if test != s.test {
			return
		}
		r.runs++
		r.skip = o.skips[s.pkg+"."+s.test]
	})
	var messages strings.Builder
	start := time.Now()
	_, err := s.tier.execute(ctx, t.command(), events, &printer{to: &messages})
	r.took = time.Since(start)
	if ctx.Err() != nil {
		return turnResult{} // the interrupt has caused its failures
	}
	if len(failed) == 0 && (err != nil || r.runs == 0) {
		failed = []failure{{output: fmt.Sprintf("%d of %d runs have ended: %v\n", r.runs, t.count, err)}}
	}
	if len(failed) == 0 {
		return r
	}
	f := failure{name: fmt.Sprintf("%v with GOMAXPROCS=%d", s, t.threads), output: messages.String()}
	for _, part := range failed {
		f.output += part.output
	}
	f.again = fmt.Sprintf("    repeat it: scripts/test %s-repeat=5m %s\n", gateFlag(gateName), s.test)
	f.again += seedSearch(s.tier, s.pkg, s.test)
	fmt.Fprint(out, f)
	r.failure = &f
	return r
}

// gateFlag returns the flag of scripts/test that selects a gate.
func gateFlag(name string) string {
	if name == "quick" {
		return ""
	}
	return "-" + name + " "
}

// reportSearch prints what a search has done. It returns errSearchFailed if a test has failed or was wrongly skipped.
func (g gate) reportSearch(w io.Writer, subjects []*subject) error {
	var passed, failed, skipped, incomplete int
	fmt.Fprintf(w, "\n%8s %8s %8s  %s\n", "runs", "failures", "seconds", "test")
	for _, s := range subjects {
		if s.skip == "" {
			fmt.Fprintf(w, "%8d %8d %8.1f  %v\n", s.runs, len(s.failures), s.spent.Seconds(), s)
		}
	}
	for _, s := range subjects {
		for _, f := range s.failures {
			fmt.Fprint(w, f.summary())
		}
		failed += len(s.failures)
		switch {
		case s.skip == "":
			passed += max(s.runs-len(s.failures), 0)
		case g.allowsSkip(s.tier, s.marks, s.skip):
			skipped++
		default:
			fmt.Fprintf(w, "FAIL %v must run, but was skipped: %s\n", s, s.skip)
			failed++
		}
		if s.owesTurns() {
			incomplete++
		}
	}
	if incomplete > 0 {
		fmt.Fprintf(w, "%d tests have not run with each of %v as GOMAXPROCS\n", incomplete, threadCounts)
	}
	fmt.Fprintf(w, "runs: %d passed, %d failed, %d skipped\n", passed, failed, skipped)
	if failed > 0 {
		return errSearchFailed
	}
	return nil
}
