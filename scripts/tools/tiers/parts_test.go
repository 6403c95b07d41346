package main

import (
	"context"
	"errors"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

func commitAll(t *testing.T) {
	t.Helper()
	const script = `git init -q; git add -A; git -c user.name=test -c user.email=test@example.com commit -qm test --allow-empty`
	if out, err := exec.Command("sh", "-ec", script).CombinedOutput(); err != nil {
		t.Fatalf("commit: %v\n%s", err, out)
	}
}

func TestPartsAreRecordedForTheirCommit(t *testing.T) {
	testenv.Long(t)
	testenv.Program(t, "git")
	keepBuildCache(t)
	source := strings.NewReplacer(
		"func TestA", "//gate:release first\nfunc TestA",
		"func TestB", "//gate:release second: a reason\nfunc TestB",
		"func TestC", "//gate:release second\nfunc TestC",
	).Replace(sampleTests)
	sample := tier{name: "first and second", lane: clusters, only: markRelease, packages: "./..."}
	g := gate{release: true, tiers: slices.Concat(inPart("first", sample), inPart("second", sample))}
	newMachine := func(t *testing.T) { t.Setenv("TIERS_MACHINE", "another") }
	newCommit := func(t *testing.T) {
		write(t, "README.md", "new")
		commitAll(t)
	}
	type step struct {
		before    func(*testing.T)
		words     string
		again     bool
		fault     string // FILE=TEXT
		ran, says string
		err       error
	}
	for name, steps := range map[string][]step{
		"one by one":      {{words: "first", ran: "A", says: "1 of 2 parts"}, {ran: "BC", says: "2 of 2 parts"}},
		"another machine": {{ran: "ABC"}, {before: newMachine, says: "2 of 2 parts"}, {words: "TestB", ran: "B"}},
		"another commit":  {{ran: "ABC"}, {before: newCommit, words: "first", ran: "A", says: "the previous commit\n1 of 2 parts"}},
		"a fix voids no pass": {
			{ran: "ABC"},
			{before: newCommit, words: "TestB", ran: "B", says: "and 2 more on earlier commits"},
			{words: "second", ran: "C", says: "1 of 2 parts"},
		},
		"a fix completes a part": {
			{fault: "B=always", ran: "ABC", says: "to run again: a.TestB", err: errFailed},
			{before: newCommit, words: "TestC", ran: "C", says: "and 1 more on earlier commits"},
			{words: "TestB", fault: "B=", ran: "B", says: "and 2 more on earlier commits"},
		},
		"a fix breaks a part": {
			{ran: "ABC"},
			{before: newCommit, words: "TestC", fault: "C=always", ran: "C", says: "and 1 more on earlier commits", err: errFailed},
		},
		"some tests": {{words: "TestB TestC", ran: "BC", says: "0 of 2 parts"}, {words: "second", says: "1 of 2 parts"}},
		"failure":    {{fault: "A=always", ran: "ABC", says: "1 of 2 parts", err: errFailed}},
		"interrupt":  {{fault: "B=hang", ran: "AB", says: "1 of 2 parts", err: errInterrupted}, {ran: "BC", says: "2 of 2 parts"}},
		"flaky": {
			{fault: "B=fail", ran: "ABC", err: errFailed},
			{ran: "B", says: "1 of 2 parts", err: errFlaky},
			{words: "TestB", again: true, ran: "B", says: "2 of 2 parts"},
		},
		"failure after a pass": {
			{ran: "ABC"},
			{words: "TestB", again: true, fault: "B=always", ran: "B", says: "1 of 2 parts", err: errFailed},
			{ran: "B", err: errFailed},
		},
	} {
		t.Run(name, func(t *testing.T) {
			newModule(t, map[string]string{"a/a_test.go": source, ".gitignore": "/bin\n"})
			t.Setenv("XDG_CACHE_HOME", t.TempDir())
			commitAll(t)
			for i, s := range steps {
				if s.before != nil {
					s.before(t)
				}
				write(t, "bin/ran", "")
				if file, text, ok := strings.Cut(s.fault, "="); ok {
					write(t, filepath.Join("bin", file), text)
				}
				ctx, cancel := context.WithCancel(t.Context())
				out := &console{interrupt: cancel}
				err := g.run(ctx, options{words: strings.Fields(s.words), again: s.again}, &printer{to: out})
				cancel()
				ran := readText(t, "bin/ran")
				if ran != s.ran || !errors.Is(err, s.err) || !strings.Contains(out.String(), s.says) {
					t.Fatalf("run %d ran %q with error %v, want %q, %v and %q in:\n%s", i+1, ran, err, s.ran, s.err, s.says, out)
				}
			}
		})
	}
}
