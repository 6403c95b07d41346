// Command tiers runs the tests of a gate: `tiers [-gate quick|ci|all|release] [WORD...]`. Words select
// tiers by name. It prints the time of each tier, and fails if a test fails or a required one did not run.
//
// Tiers run in a few lanes side by side. No test is ended for being slow, only for silence.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

func main() {
	// An interrupt ends the tests, too, which are in sessions of their own.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	name := flag.String("gate", "quick", "quick, ci, all or release")
	strict := flag.Bool("strict", false, "fail if a test lacks root or a program; all gates but quick do")
	again := flag.Bool("again", false, "also run the tiers that have passed on this commit")
	flag.Parse()
	g, err := selectGate(*name, flag.Args())
	if err == nil {
		g.strict = g.strict || *strict
		err = g.run(ctx, *again, &printer{to: os.Stdout})
	}
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

// selectGate returns a gate, with only the tiers whose name has one of the words, if there are any.
func selectGate(name string, words []string) (gate, error) {
	g, ok := gates[name]
	if !ok {
		return g, fmt.Errorf("there is no gate %q, only quick, ci, all and release", name)
	}
	var names []string
	for _, t := range g.tiers {
		names = append(names, t.name)
	}
	for _, word := range words {
		if list := strings.Join(names, "\n  "); !strings.Contains(list, word) {
			return g, fmt.Errorf("gate %s has no tier with %q in its name, only:\n  %s", name, word, list)
		}
	}
	g.tiers = slices.DeleteFunc(slices.Clone(g.tiers), func(t tier) bool {
		return len(words) > 0 && !slices.ContainsFunc(words, func(w string) bool { return strings.Contains(t.name, w) })
	})
	return g, nil
}

// run compiles what the tiers need, runs them side by side, and reports.
func (g gate) run(ctx context.Context, again bool, out io.Writer) error {
	start := time.Now()
	var passed *record
	if g.resumable {
		var err error
		passed, err = openRecord()
		switch {
		case err != nil && g.release:
			return fmt.Errorf("a release is checked on a commit: %w", err)
		case err != nil:
			fmt.Fprintf(out, "this run cannot be resumed: %v\n", err)
		}
	}
	var tiers []tier
	for _, t := range g.tiers {
		if !again && passed.has(t) {
			fmt.Fprintf(out, "--- tier %s has passed on commit %.8s\n", t.name, passed.commit)
			continue
		}
		tiers = append(tiers, t)
	}
	if err := compile(ctx, tiers, false, out); err != nil {
		return err
	}
	// Compiling for the race detector fills the time in which the first tiers wait.
	compileForRaces := sync.OnceValue(func() error { return compile(ctx, tiers, true, out) })
	results := make([]testResults, len(tiers))
	schedule(tiers, func(i int) {
		t, o, began := tiers[i], newTestResults(), time.Now()
		fmt.Fprintf(out, "--- tier %s\n", t.name)
		err := passed.remove(t)
		if err == nil && t.races() {
			err = compileForRaces()
		}
		if err == nil {
			o, err = t.run(ctx, out)
		}
		if err == nil {
			err = g.check(t, o)
		}
		// The release gate trusts the record, so its rule for skips decides.
		if err == nil && len(o.failed) == 0 && gates["release"].check(t, o) == nil {
			err = passed.add(t)
			if err != nil && !g.release {
				fmt.Fprintf(out, "tier %s has passed, but is not recorded: %v\n", t.name, err)
				err = nil
			}
		}
		if err != nil {
			o.failed = append(o.failed, failure{name: fmt.Sprintf("tier %s: %v", t.name, err)})
		}
		o.took = time.Since(began)
		fmt.Fprintf(out, "--- tier %s ended after %.0f s with %d failures\n", t.name, o.took.Seconds(), len(o.failed))
		results[i] = o
	})
	return report(out, tiers, results, time.Since(start))
}
