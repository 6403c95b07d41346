package main

import (
	"bytes"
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
	// Seconds is how long the run took. It leaves out tests that had passed earlier.
	Seconds float64 `json:"seconds"`
}

// verdictFile is append-only, with one JSON object per line. The last line of a part and a commit counts.
const verdictFile = "release-parts.jsonl"

// ledger has the verdicts of the release gate. A pass holds for its commit, also if the machine has changed since.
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

// add records a verdict on the commit of the work tree.
func (l *ledger) add(part string, passed bool, took time.Duration) error {
	v := verdict{Part: part, Commit: l.history[0], Passed: passed, Seconds: took.Round(time.Second).Seconds()}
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

// passed says whether the part has passed on the commit of the work tree.
func (l *ledger) passed(part string) bool {
	v, since, _ := l.latest(part)
	return v.Passed && since == 0
}

// print shows how far the commit of the work tree is from a release.
func (l *ledger) print(w io.Writer, parts []string) {
	const row = "%-12s %s\n"
	fmt.Fprintf(w, "\n"+row, "part", "result")
	passes := 0
	for _, part := range parts {
		fmt.Fprintf(w, row, part, l.describe(part))
		if l.passed(part) {
			passes++
		}
	}
	fmt.Fprintf(w, "%d of %d parts have passed on commit %.8s\n", passes, len(parts), l.history[0])
}

func (l *ledger) describe(part string) string {
	v, since, found := l.latest(part)
	outcome := "failed"
	if v.Passed {
		outcome = "passed"
	}
	switch {
	case !found:
		return "not run"
	case since == 1:
		return fmt.Sprintf("not run; it %s on %.8s, the previous commit", outcome, v.Commit)
	case since > 1:
		return fmt.Sprintf("not run; it %s on %.8s, %d commits ago", outcome, v.Commit, since)
	}
	return fmt.Sprintf("%s in %.0f min", outcome, v.Seconds/60)
}
