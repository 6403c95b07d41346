package main

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"time"
)

// report prints the failures, times and skips of a run. It returns an error if anything failed.
func report(w io.Writer, tiers []tier, results []testResults, took time.Duration) error {
	all := newTestResults()
	for _, o := range results {
		maps.Copy(all.passed, o.passed)
		maps.Copy(all.skipped, o.skipped)
		all.failed = append(all.failed, o.failed...)
		all.slow = append(all.slow, o.slow...)
		all.cpu += o.cpu
	}
	maps.DeleteFunc(all.skipped, func(name, _ string) bool { return all.passed[name] }) // in another tier
	for _, f := range all.failed {
		fmt.Fprintf(w, "\n%v", f)
	}
	all.printSlowest(w)

	const row = "%-48s %6.1f s %7.1f s\n"
	fmt.Fprintf(w, "\n%-48s %8s %9s\n", "tier", "time", "CPU")
	for i, o := range results {
		fmt.Fprintf(w, row, tiers[i].name, o.took.Seconds(), o.cpu.Seconds())
	}
	fmt.Fprintf(w, row+"\n", "all, side by side", took.Seconds(), all.cpu.Seconds())

	reasons := map[string]int{}
	for _, reason := range all.skipped {
		reasons[reason]++
	}
	for _, reason := range slices.Sorted(maps.Keys(reasons)) {
		fmt.Fprintf(w, "%4d skipped: %s\n", reasons[reason], reason)
	}
	for _, f := range all.failed {
		fmt.Fprint(w, f.summary())
	}
	fmt.Fprintf(w, "%d passed, %d failed, %d skipped\n", len(all.passed), len(all.failed), len(all.skipped))
	if len(all.failed) > 0 {
		return fmt.Errorf("%d problems", len(all.failed))
	}
	return nil
}
