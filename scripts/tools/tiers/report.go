package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"
)

func printPlan(w io.Writer, jobs []*job) {
	const row = "%-56s %6v %7v\n"
	fmt.Fprintf(w, row, "tier", "tests", "to run")
	for _, j := range jobs {
		fmt.Fprintf(w, row, j.title(), len(j.units), len(j.pending()))
	}
}

// tally sums up the units of a run.
type tally struct {
	passed, recorded int
	failures         []failure
	flaky            map[string]bool   // summaries of earlier failures
	skipped          map[string]string // the reason, by test
	notRun           []string
}

func (g gate) tally(jobs []*job) tally {
	t := tally{flaky: map[string]bool{}, skipped: map[string]string{}}
	ran := map[string]bool{}
	for _, j := range jobs {
		for _, u := range j.units {
			name := u.pkg + "." + u.test
			if !u.result.Passed {
				for _, f := range u.failures {
					if !slices.Contains(t.failures, f) { // a package's failure is that of all its units
						t.failures = append(t.failures, f)
					}
				}
				if len(u.failures) == 0 {
					t.notRun = append(t.notRun, name)
				}
				continue
			}
			t.failures = append(t.failures, g.forbiddenSkips(j.tier, u)...)
			maps.Copy(t.skipped, u.result.Skips)
			if u.result.Skips[name] != "" {
				continue
			}
			ran[name] = true
			t.passed++
			if u.recorded {
				t.recorded++
			}
			if u.result.Failure != "" {
				t.flaky[u.result.Failure] = true
			}
		}
	}
	maps.DeleteFunc(t.skipped, func(name, _ string) bool { return ran[name] }) // in another tier
	return t
}

var errFailed = errors.New("the gate has failed: until a file changes, the same command reruns only what has failed")

var errFlaky = errors.New("a release may have no flaky test: fix it, or if the machine was the cause, " +
	"run it with TESTFLAGS='-again NAME'")

// report prints the outcome of a run. It returns errFailed unless every unit has passed.
func (g gate) report(w io.Writer, jobs []*job, took time.Duration) error {
	t := g.tally(jobs)
	for _, f := range t.failures {
		fmt.Fprintf(w, "\n%v", f)
	}
	printTimes(w, jobs, took)
	reasons := map[string]int{}
	for _, reason := range t.skipped {
		reasons[reason]++
	}
	for _, reason := range slices.Sorted(maps.Keys(reasons)) {
		fmt.Fprintf(w, "%4d skipped: %s\n", reasons[reason], reason)
	}
	for _, summary := range slices.Sorted(maps.Keys(t.flaky)) {
		fmt.Fprint(w, "FLAKY ", summary)
	}
	if len(t.flaky) > 0 {
		fmt.Fprintln(w, "A flaky test has both failed and passed with the same inputs. Find the cause, and fix it.")
	}
	for _, f := range t.failures {
		fmt.Fprint(w, f.summary())
	}
	if len(t.notRun) > 0 {
		fmt.Fprintf(w, "%d did not run, such as %s\n", len(t.notRun), t.notRun[0])
	}
	fmt.Fprintf(w, "%d passed, %d failed, %d skipped, %d flaky; %d of the passes are from earlier runs\n",
		t.passed, len(t.failures), len(t.skipped), len(t.flaky), t.recorded)
	if len(t.failures)+len(t.notRun) > 0 {
		return errFailed
	}
	if g.release && len(t.flaky) > 0 {
		return errFlaky
	}
	return nil
}

// printTimes shows where to look when a gate takes too long.
func printTimes(w io.Writer, jobs []*job, took time.Duration) {
	var results []result
	for _, j := range jobs {
		for _, u := range j.units {
			if !u.recorded && u.result.Seconds >= 1 {
				results = append(results, u.result)
			}
		}
	}
	slices.SortFunc(results, func(a, b result) int { return cmp.Compare(b.Seconds, a.Seconds) })
	if len(results) > 0 {
		fmt.Fprintf(w, "\nslowest tests; %s has all times\n", recordFile)
	}
	for _, r := range results[:min(len(results), 25)] {
		fmt.Fprintf(w, "%6.1f s  %s\n", r.Seconds, r.Test)
	}
	const row = "%-48s %6.1f s %7.1f s\n"
	fmt.Fprintf(w, "\n%-48s %8s %9s\n", "tier", "time", "CPU")
	var cpu time.Duration
	for _, j := range jobs {
		fmt.Fprintf(w, row, j.name, j.took.Seconds(), j.cpu.Seconds())
		cpu += j.cpu
	}
	fmt.Fprintf(w, row+"\n", "all, side by side", took.Seconds(), cpu.Seconds())
}
