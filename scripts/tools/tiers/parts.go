package main

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// inPart returns tiers that belong to a part. A part runs alone, and takes at most 90 minutes on two cores.
func inPart(name string, tiers ...tier) []tier {
	tiers = slices.Clone(tiers)
	for i := range tiers {
		tiers[i].part = name
	}
	return tiers
}

// parts returns the names of the gate's parts in their order. A gate without parts has one, whose name is empty.
func (g gate) parts() (names []string) {
	for _, t := range g.tiers {
		names = append(names, t.part)
	}
	return slices.Compact(names)
}

// verdict is what became of a part on a commit.
type verdict struct {
	Part   string `json:"part"`
	Commit string `json:"commit"`
	Passed bool   `json:"passed"`
	// Seconds is how long the run of the whole part took. It leaves out tests that had passed earlier.
	Seconds float64 `json:"seconds"`
	// Failed has the tests that keep the part from passing.
	Failed []unitName `json:"failed,omitempty"`
	// Base is the commit on which the whole part ran, if only some tests ran on Commit.
	Base string `json:"base,omitempty"`
}

// unitName identifies a unit on any commit.
type unitName struct {
	Tier string `json:"tier"`
	Test string `json:"test"`
}

// base returns the commit on which the whole part ran.
func (v verdict) base() string { return cmp.Or(v.Base, v.Commit) }

// results returns the units that count for a release, and those that failed, were flaky, were skipped or did not run.
func (g gate) results(jobs []*job) (passed, failed []unitName) {
	for _, j := range jobs {
		for _, u := range j.units {
			name := unitName{u.result.Tier, u.result.Test}
			flaky := u.result.Failure != ""
			skipped := len(g.forbiddenSkips(j.tier, u)) > 0
			if u.result.Passed && !flaky && !skipped {
				passed = append(passed, name)
			} else {
				failed = append(failed, name)
			}
		}
	}
	return passed, failed
}

// verdictFile is append-only, with one JSON object per line. The last line of a part and a commit counts.
const verdictFile = "release-parts.jsonl"

// ledger has the verdicts of the release gate. A pass holds also if the machine has changed since.
// A fix voids no pass: the tests that run on a later commit amend the part's last verdict.
type ledger struct {
	path     string
	history  []string // the commit of the work tree, and then its ancestors
	verdicts []verdict
}

// openLedger reads the user's verdicts, and the history of the current directory.
func openLedger() (*ledger, error) {
	commits, err := exec.Command("git", "rev-list", "HEAD").Output()
	if err != nil {
		return nil, fmt.Errorf("a release is checked on a commit: git rev-list: %w", err)
	}
	cache, err := cacheDir()
	if err != nil {
		return nil, err
	}
	l := &ledger{path: filepath.Join(cache, verdictFile), history: strings.Fields(string(commits))}
	text, err := os.ReadFile(l.path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return nil, err
	}
	for line := range bytes.Lines(text) {
		var v verdict
		if json.Unmarshal(line, &v) == nil { // a killed run may leave half a line; that part runs again
			l.verdicts = append(l.verdicts, v)
		}
	}
	return l, nil
}

// add records a run of a whole part on the commit of the work tree.
func (l *ledger) add(part string, failed []unitName, took time.Duration) error {
	return l.record(verdict{Part: part, Failed: failed, Seconds: took.Round(time.Second).Seconds()})
}

// amend records a run of some of a part's tests. Such a run cannot give a pass to a part that has never run whole.
func (l *ledger) amend(part string, passed, failed []unitName) error {
	v, _, found := l.latest(part)
	failedUnnamed := !v.Passed && len(v.Failed) == 0 // an older ledger names no tests
	if !found || failedUnnamed {
		return nil
	}
	ranAgain := slices.Concat(passed, failed)
	stillFailed := slices.DeleteFunc(slices.Clone(v.Failed), func(name unitName) bool { return slices.Contains(ranAgain, name) })
	v.Failed = append(stillFailed, failed...)
	v.Base = v.base()
	return l.record(v)
}

func (l *ledger) record(v verdict) error {
	v.Commit = l.history[0]
	v.Passed = len(v.Failed) == 0
	l.verdicts = append(l.verdicts, v)
	return appendJSON(l.path, v)
}

// latest returns the part's verdict on the nearest commit that has one, and the number of commits since.
func (l *ledger) latest(part string) (v verdict, since int, found bool) {
	byCommit := map[string]verdict{}
	for _, v := range l.verdicts {
		if v.Part == part {
			byCommit[v.Commit] = v
		}
	}
	for since, commit := range l.history {
		if v, found := byCommit[commit]; found {
			return v, since, true
		}
	}
	return verdict{}, 0, false
}

// passed says whether the whole part has run on the commit of the work tree, and has passed.
func (l *ledger) passed(part string) bool {
	v, _, _ := l.latest(part)
	return v.Passed && v.base() == l.history[0]
}

// print shows how far the commit of the work tree is from a release.
func (l *ledger) print(w io.Writer, parts []string) {
	const row = "%-12s %s\n"
	fmt.Fprintf(w, "\n"+row, "part", "result")
	here, earlier := 0, 0
	for _, part := range parts {
		fmt.Fprintf(w, row, part, l.describe(part))
		v, _, _ := l.latest(part)
		if l.passed(part) {
			here++
		} else if v.Passed {
			earlier++
		}
	}
	fmt.Fprintf(w, "%d of %d parts have passed on commit %.8s, and %d more on earlier commits\n", here, len(parts), l.history[0], earlier)
}

func (l *ledger) describe(part string) string {
	v, _, found := l.latest(part)
	if !found {
		return "not run"
	}
	text := "failed"
	if v.Passed {
		text = "passed"
	}
	text += fmt.Sprintf(" in %.0f min", v.Seconds/60)
	switch since := slices.Index(l.history, v.base()); {
	case since == 1:
		text += fmt.Sprintf(" on %.8s, the previous commit", v.base())
	case since > 1:
		text += fmt.Sprintf(" on %.8s, %d commits ago", v.base(), since)
	}
	if v.base() != v.Commit {
		text += fmt.Sprintf("; some tests ran again on %.8s", v.Commit)
	}
	for _, name := range v.Failed[:min(len(v.Failed), shownFailures)] {
		text += "\n  to run again: " + name.Test
	}
	if more := len(v.Failed) - shownFailures; more > 0 {
		text += fmt.Sprintf("\n  and %d more", more)
	}
	return text
}

// shownFailures limits the list of a part that could not be compiled.
const shownFailures = 20
