package main

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// sampleTests note that they ran. A file such as bin/A, which is no input, gives one of them a fault once.
const sampleTests = `package a

import ("os"; "testing"; "time")

func TestMain(m *testing.M) {
	os.Chdir("../bin")
	m.Run()
	if os.Remove("leak") == nil { os.Exit(1) }
	if os.Remove("named") == nil { println("` + finalCheckFailed + `") }
}
func TestA(t *testing.T) { step(t) }
func TestB(t *testing.T) { step(t) }
func TestC(t *testing.T) { step(t) }

func step(t *testing.T) {
	name := t.Name()[4:]
	ran, _ := os.ReadFile("ran")
	os.WriteFile("ran", append(ran, name...), 0o600)
	fault, _ := os.ReadFile(name)
	os.Remove(name)
	switch string(fault) {
	case "fail": t.Error("bad luck")
	case "leak": os.WriteFile("named", nil, 0o600); t.Error("bad luck")
	case "always": os.WriteFile(name, fault, 0o600); t.Error("broken")
	case "skip": t.Run("part", func(t *testing.T) { t.Skip("needs root") })
	case "crash": os.Exit(3)
	case "hang": t.Run("signal", func(t *testing.T) { t.Error("interrupt now") }); time.Sleep(time.Hour)
	case "edit": os.Chtimes("../go.mod", time.Now(), time.Now())
	}
}
`

// console interrupts the run when a test asks for it.
type console struct {
	strings.Builder
	interrupt func()
}

func (c *console) Write(p []byte) (int, error) {
	if strings.Contains(string(p), "interrupt now") {
		c.interrupt()
	}
	return c.Builder.Write(p)
}

// keepBuildCache lets a test change XDG_CACHE_HOME without compiling the standard library again.
func keepBuildCache(t *testing.T) {
	t.Helper()
	buildCache, err := exec.Command("go", "env", "GOCACHE").Output()
	must(t, err)
	t.Setenv("GOCACHE", strings.TrimSpace(string(buildCache)))
}

func TestGateRunsOnlyWhatHasNotPassed(t *testing.T) {
	testenv.Long(t)
	keepBuildCache(t)
	type step struct {
		gate
		options
		fault     string // FILE=TEXT
		ran, says string
		err       error
	}
	for name, steps := range map[string][]step{
		"pass":      {{ran: "ABC"}, {says: "3 of the passes"}, {options: options{again: true}, ran: "ABC"}},
		"selection": {{options: options{list: true}}, {options: options{words: []string{"TestB"}}, ran: "B"}, {ran: "AC"}},
		"flaky":     {{fault: "B=fail", ran: "ABC", err: errFailed}, {ran: "B", says: "FLAKY a.TestB"}, {says: "bad luck"}},
		"rerun":     {{gate: gate{rerun: true}, fault: "B=fail", ran: "ABCB", says: "FLAKY a.TestB"}},
		"broken":    {{gate: gate{rerun: true}, fault: "B=always", ran: "ABCB", says: "0 flaky", err: errFailed}},
		"crash":     {{fault: "B=crash", ran: "ABC", says: "2 passed, 1 failed", err: errFailed}, {ran: "B", says: "1 flaky"}},
		"interrupt": {{fault: "B=hang", ran: "AB", err: errInterrupted}, {ran: "BC", says: "0 flaky"}},
		"edit":      {{fault: "A=edit", ran: "ABC", says: "go.mod has changed"}, {ran: "ABC"}},
		"leak":      {{fault: "leak=", ran: "ABC", err: errFailed}, {ran: "ABC", says: "1 flaky"}},
		"leak beside a failure": {
			{fault: "B=leak", ran: "ABC", says: "FAIL a.TestB", err: errFailed},
			{ran: "ABC", says: "2 flaky"},
			{options: options{again: true}, ran: "ABC", says: "0 flaky"},
		},
		"failure after a pass": {
			{ran: "ABC"},
			{options: options{again: true}, fault: "A=always", ran: "ABC", err: errFailed},
			{ran: "A", err: errFailed},
		},
		"skip": {
			{fault: "B=skip", ran: "ABC"},
			{says: "1 skipped: needs root"},
			{gate: gate{strict: true}, fault: "B=skip", ran: "B", says: "a.TestB/part must run", err: errFailed},
			{gate: gate{strict: true}, ran: "B", says: "0 skipped, 0 flaky"},
		},
	} {
		t.Run(name, func(t *testing.T) {
			newModule(t, map[string]string{"a/a_test.go": sampleTests})
			t.Setenv("XDG_CACHE_HOME", t.TempDir())
			for i, s := range steps {
				write(t, "bin/ran", "")
				if file, text, ok := strings.Cut(s.fault, "="); ok {
					write(t, filepath.Join("bin", file), text)
				}
				ctx, cancel := context.WithCancel(t.Context())
				out := &console{interrupt: cancel}
				s.tiers = []tier{{name: "sample", lane: clusters, packages: "./..."}}
				err := s.run(ctx, s.options, &printer{to: out})
				cancel()
				ran := readText(t, "bin/ran")
				if ran != s.ran || !errors.Is(err, s.err) || !strings.Contains(out.String(), s.says) {
					t.Fatalf("run %d ran %q with error %v, want %q, %v and %q in:\n%s", i+1, ran, err, s.ran, s.err, s.says, out)
				}
			}
		})
	}
}

// pageTest reads a page outside its package, and notes that it ran in a file outside the project.
const pageTest = `package a

import ("os"; "testing"; "time")

func TestPage(t *testing.T) {
	os.WriteFile(os.Getenv("TIERS_RAN"), []byte("ran"), 0o600)
	time.Sleep(20 * time.Millisecond)
	if page, _ := os.ReadFile("../docs/page.md"); string(page) != "good" { t.Error("bad page") }
}
`

func TestGoCacheSparesOnlyUnaffectedTests(t *testing.T) {
	testenv.Long(t)
	keepBuildCache(t)
	ran := filepath.Join(t.TempDir(), "ran")
	t.Setenv("TIERS_RAN", ran)
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	newModule(t, map[string]string{"a/a_test.go": pageTest})
	edit := func(path, text string) func() {
		return func() {
			write(t, path, text)
			past := time.Now().Add(-time.Hour) // Go caches no test that has read a new file
			must(t, os.Chtimes(path, past, past))
		}
	}
	g := gate{tiers: []tier{{name: "sample", lane: clusters, packages: "./..."}}}
	for _, step := range []struct {
		name        string
		change      func()
		again, runs bool
		err         error
	}{
		{name: "the first run", change: edit("docs/page.md", "good"), runs: true},
		{name: "another page", change: edit("README.md", "1")},
		{name: "-again", change: edit("README.md", "2"), again: true, runs: true},
		{name: "the machine", change: func() { t.Setenv("TIERS_SETTING", "1") }, runs: true},
		{name: "its page", change: edit("docs/page.md", "bad"), runs: true, err: errFailed},
	} {
		step.change()
		write(t, ran, "")
		err := g.run(t.Context(), options{again: step.again}, &printer{to: t.Output()})
		if runs := readText(t, ran) != ""; runs != step.runs || !errors.Is(err, step.err) {
			t.Fatalf("%s: the test ran: %t, with error %v; want %t and %v", step.name, runs, err, step.runs, step.err)
		}
	}
	_, results, err := openRecord()
	must(t, err)
	if len(results) != 5 {
		t.Errorf("the record has %d results, want one for each step", len(results))
	}
	for _, r := range results {
		if r.Tier != "sample" || r.Test != "a.TestPage" || r.Seconds == 0 {
			t.Errorf("the record lacks the tier, the test or its time: %+v", r)
		}
	}
}

func TestScriptIsRecordedByItsInputs(t *testing.T) {
	newModule(t, map[string]string{"scripts/check": "#!/bin/sh\nprintf x >>ran; test ! -e a/bad"})
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	g := gate{tiers: []tier{{name: "check", lane: alone, script: "scripts/check"}}}
	for _, step := range []struct {
		file string
		runs int
		err  error
	}{{"a/code", 1, nil}, {"a/code", 1, nil}, {"README.md", 2, nil}, {"a/bad", 3, errFailed}, {"a/bad", 4, errFailed}} {
		write(t, step.file, "")
		err := g.run(t.Context(), options{}, &printer{to: t.Output()})
		if runs := len(readText(t, "ran")); runs != step.runs || !errors.Is(err, step.err) {
			t.Fatalf("%+v: got %d runs and %v", step, runs, err)
		}
	}
}

func TestRecordSurvivesHalfALine(t *testing.T) {
	t.Setenv("XDG_CACHE_HOME", t.TempDir())
	file, _, err := openRecord()
	must(t, err)
	old := strings.Repeat("\n", 2*keptResults)
	must(t, os.WriteFile(string(file), []byte(old+`{"key":"a","passed":true}`+"\n"+`{"key":"b","pas`), 0o600))
	must(t, file.add([]result{{Key: "c", Passed: true}}))
	_, results, err := openRecord()
	if err != nil || len(results) != 2 || !results["a"].Passed || !results["c"].Passed {
		t.Errorf("got %v, %v", results, err)
	}
	if lines := strings.Count(readText(t, string(file)), "\n"); lines != keptResults {
		t.Errorf("the record keeps %d lines, want %d", lines, keptResults)
	}
}

func TestReleaseNeedsACommit(t *testing.T) {
	testenv.Program(t, "git")
	newModule(t, nil)
	must(t, exec.Command("git", "init", "-q").Run())
	if err := gates["release"].run(t.Context(), options{}, t.Output()); !errors.Is(err, errUncommitted) {
		t.Errorf("got %v, want %v", err, errUncommitted)
	}
}

func TestFlakyTestBlocksOnlyARelease(t *testing.T) {
	jobs := []*job{{units: []*unit{{result: result{Passed: true, Failure: "a.TestA\n"}}}}}
	for name, want := range map[string]error{"all": nil, "release": errFlaky} {
		if err := gates[name].report(t.Output(), jobs, 0); !errors.Is(err, want) {
			t.Errorf("gate %s: got %v, want %v", name, err, want)
		}
	}
}
