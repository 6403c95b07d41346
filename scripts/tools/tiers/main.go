// Command tiers runs the tests of a gate: `tiers [-gate quick|ci|all|release] [WORD...]`. Words select
// parts, tiers, packages or tests. It fails unless each test has passed with its present inputs, now or earlier.
//
// A run has four steps:
//  1. source.go finds the tests and their marks, and inputs.go hashes the project and the machine.
//  2. plan.go leaves out those that record.go has as passed.
//  3. run.go runs the others in the lanes of lanes.go. No test is ended for being slow, only for silence.
//  4. report.go prints failures, flaky tests, skips and times.
//
// The release gate takes steps 3 and 4 for each of its parts, and parts.go records their results for the commit.
//
// With -repeat, repeat.go searches the gate for tests that pass by luck instead.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"syscall"
)

func main() {
	var opts options
	flag.StringVar(&opts.gate, "gate", "quick", "quick, ci, all, release or soak")
	strict := flag.Bool("strict", false, "fail if a test lacks root or a program, as the gates ci, all and release do")
	flag.BoolVar(&opts.again, "again", false, "ignore the recorded results, and replace them")
	flag.BoolVar(&opts.list, "list", false, "only print the tiers, and how many of their tests would run")
	flag.DurationVar(&opts.repeat, "repeat", 0, "repeat the tests that have goroutines, timers or processes for this long")
	flag.StringVar(&opts.since, "since", "", "with -repeat: only the tests that were added or touched since this commit")
	flag.Parse()
	opts.words = flag.Args()
	if opts.repeat < 0 || (opts.since != "" && opts.repeat == 0) {
		fmt.Fprintln(os.Stderr, "a search needs -repeat with a positive duration, such as -repeat=5m")
		os.Exit(2)
	}
	g, ok := gates[opts.gate]
	if !ok {
		fmt.Fprintf(os.Stderr, "there is no gate %q, only quick, ci, all, release and soak\n", opts.gate)
		os.Exit(2)
	}
	g.strict = g.strict || *strict

	// An interrupt ends the tests, too, which are in sessions of their own.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	run := g.run
	if opts.repeat > 0 {
		run = g.search
	}
	err := run(ctx, opts, &printer{to: os.Stdout})
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}
