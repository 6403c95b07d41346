package main

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/scripts/internal/testsource"
)

// again returns the lines that tell how to run a failed test, or all of a package, as the tier did.
func (t tier) again(pkg, test string) string {
	if t.seeded() {
		test, _, _ = strings.Cut(test, "/") // a subtest replays only after those before it
	}
	flags := []string{"-count=1"}
	if test != "" {
		flags = append(flags, runFlag(test))
	}
	text := "    alone: " + t.shellCommand(t.command([]string{"./" + pkg}, flags...)) + "\n"
	if !t.seeded() {
		text += seedSearch(t, pkg, test)
	}
	return text
}

// seedSearch returns the advice for a simulation that has failed on the ordinary runtime, and "" for another test.
func seedSearch(t tier, pkg, test string) string {
	source, err := testsource.Read(pkg)
	if err != nil {
		return fmt.Sprintf("    cannot tell whether it is a simulation: %v\n", err)
	}
	if top, _, _ := strings.Cut(test, "/"); !slices.Contains(source.Simulations(), top) {
		return ""
	}
	search := []string{"go run ./scripts/sim test -seeds=1000", "./" + pkg, "-failfast", runFlag(test)}
	return "    That command cannot replay this failure, because the ordinary runtime orders goroutines by chance.\n" +
		"    search for a seed that replays: " + t.shellCommand(append(search, strings.Fields(t.flags)...)) + "\n"
}

// runFlag returns the flag of go test that selects one test or subtest, quoted for a shell.
func runFlag(test string) string {
	pattern := "^" + strings.ReplaceAll(regexp.QuoteMeta(test), "/", "$/^") + "$"
	return "-run '" + strings.ReplaceAll(pattern, "'", `'\''`) + "'"
}

// shellCommand returns a line that runs the words in the tier's environment.
func (t tier) shellCommand(words []string) string {
	words = slices.Concat(t.variant().env(), words)
	return "(. " + runnerDir + "goenv; " + strings.Join(words, " ") + ")"
}
