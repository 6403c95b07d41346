package main

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
)

const module = "github.com/shepherd-project/shepherd/"

// event is a line of go test -json.
type event struct {
	Action  string
	Package string
	Test    string
	Output  string
	Elapsed float64 // seconds
}

// slowAfter is the number of seconds from which a test's pass is printed.
const slowAfter = 20

// outcome is how one attempt of a top-level test has ended, with its subtests.
type outcome struct {
	seconds  float64
	skips    map[string]string
	failures []failure
	suspect  bool // it was running when its binary ended, and no other test has said why
}

// endFunc gets the outcome of a test. If test is empty, the package has
// failed outside its tests, which overrules their passes.
type endFunc func(pkg, test string, o outcome)

// reader follows the events of one go test.
type reader struct {
	tier     tier
	w        io.Writer // is told of progress and failures
	end      endFunc
	packages map[string]*packageState
	failed   bool
}

// packageState is what a running test binary has said so far.
type packageState struct {
	output   map[string][]byte // by running test; "" is for output outside them
	paused   map[string]bool
	below    map[string]float64           // the seconds of each test's subtests
	skips    map[string]map[string]string // by top-level test
	failures map[string][]failure         // likewise
	panicked bool                         // a test has failed with a panic, which ends the binary
}

func newReader(t tier, w io.Writer, end endFunc) *reader {
	return &reader{tier: t, w: w, end: end, packages: map[string]*packageState{}}
}

// read takes events, and prints all other lines.
func (r *reader) read(from io.Reader) error {
	lines := bufio.NewScanner(from)
	lines.Buffer(nil, 16<<20)
	for lines.Scan() {
		var e event
		switch err := json.Unmarshal(lines.Bytes(), &e); {
		case err != nil || e.Action == "":
			fmt.Fprintln(r.w, lines.Text())
		case e.Action == "build-output":
			fmt.Fprint(r.w, e.Output)
		default:
			r.take(e)
		}
	}
	return lines.Err()
}

func (r *reader) take(e event) {
	pkg := strings.TrimPrefix(e.Package, module)
	if r.packages[pkg] == nil {
		r.packages[pkg] = &packageState{
			output: map[string][]byte{}, paused: map[string]bool{}, below: map[string]float64{},
			skips: map[string]map[string]string{}, failures: map[string][]failure{},
		}
	}
	state := r.packages[pkg]
	switch e.Action {
	case "run":
		state.output[e.Test] = nil
	case "pause", "cont":
		state.paused[e.Test] = e.Action == "pause"
	case "output":
		if _, running := state.output[e.Test]; !running {
			e.Test = ""
		}
		if !strings.HasPrefix(e.Output, "=== ") { // that a test runs, pauses, goes on
			state.output[e.Test] = append(state.output[e.Test], e.Output...)
		}
	case "pass", "skip", "fail":
		if e.Test == "" {
			r.endPackage(pkg, e)
		} else {
			r.endTest(pkg, e)
		}
	}
}

func (r *reader) endTest(pkg string, e event) {
	state := r.packages[pkg]
	name := pkg + "." + e.Test
	top, _, isSubtest := strings.Cut(e.Test, "/")
	switch e.Action {
	case "skip":
		if state.skips[top] == nil {
			state.skips[top] = map[string]string{}
		}
		state.skips[top][name] = skipReason(state.output[e.Test])
	case "fail":
		f := r.fail(name, state.output[e.Test], r.tier.again(pkg, e.Test))
		state.failures[top] = append(state.failures[top], f)
	}
	// Go credits a crash to the test that has printed last, even if that one has passed.
	if crash := crashReport.Find(state.output[e.Test]); crash != nil && e.Action == "fail" {
		state.panicked = true
	} else {
		state.output[""] = append(state.output[""], crash...)
	}
	delete(state.output, e.Test)
	seconds := max(e.Elapsed, state.below[e.Test]) // Go leaves out the time of parallel subtests
	if isSubtest {
		state.below[state.parent(e.Test)] += seconds
		return
	}
	if e.Action == "pass" && seconds >= slowAfter {
		fmt.Fprintf(r.w, "ok   %s (%.0f s)\n", name, seconds)
	}
	r.end(pkg, top, outcome{seconds: seconds, skips: state.skips[top], failures: state.failures[top]})
}

// crashReport matches what the runtime prints when it ends a process.
var crashReport = regexp.MustCompile(`(?ms)^(panic|fatal error): .*`)

// parent returns the running test that has started a subtest, whose own name may have slashes.
func (s *packageState) parent(test string) string {
	for strings.Contains(test, "/") {
		test = test[:strings.LastIndex(test, "/")]
		if _, running := s.output[test]; running {
			break
		}
	}
	return test
}

// finalCheckFailed is what a TestMain prints about a leak. Beside a failed test, the exit code would not show it.
const finalCheckFailed = "the check after all tests has failed"

// endPackage finds the cause of a package's failure: tests that have said so, what ended it while
// tests were running, or what came before or after them.
func (r *reader) endPackage(pkg string, e event) {
	state := r.packages[pkg]
	delete(r.packages, pkg)
	if e.Action != "fail" {
		fmt.Fprintln(r.w, "ok  ", pkg)
		return
	}
	outside := state.output[""]
	delete(state.output, "")
	cutOff := map[string]bool{} // the top-level tests that were running
	for _, test := range slices.Sorted(maps.Keys(state.output)) {
		if state.paused[test] {
			continue
		}
		top, _, _ := strings.Cut(test, "/")
		cutOff[top] = true
		if state.panicked {
			continue
		}
		name := pkg + "." + test + ", which was running when its package ended"
		f := r.fail(name, append(state.output[test], outside...), r.tier.again(pkg, test))
		outside = nil
		state.failures[top] = append(state.failures[top], f)
	}
	for _, top := range slices.Sorted(maps.Keys(cutOff)) {
		if failures := state.failures[top]; len(failures) > 0 { // the others get no outcome, and so run again
			r.end(pkg, top, outcome{failures: failures, suspect: !state.panicked})
		}
	}
	crashed := crashReport.Match(outside) && !state.panicked
	if len(state.failures) == 0 || crashed || strings.Contains(string(outside), finalCheckFailed) {
		f := r.fail(pkg, outside, r.tier.again(pkg, ""))
		r.end(pkg, "", outcome{failures: []failure{f}})
		return
	}
	fmt.Fprint(r.w, clipLines(readable(string(outside))))
}

// fail prints a failure at once, since the summary may be an hour away.
func (r *reader) fail(name string, output []byte, again string) failure {
	f := failure{name, clipLines(readable(string(output))), again}
	fmt.Fprint(r.w, f)
	r.failed = true
	return f
}

var logLine = regexp.MustCompile(`(?m)^\s+\w+\.go:\d+: (.*)`)

// skipReason is the first line of a skipped test's last message.
func skipReason(output []byte) string {
	messages := logLine.FindAllSubmatch(output, -1)
	if len(messages) == 0 {
		return "no reason given"
	}
	return string(messages[len(messages)-1][1])
}
