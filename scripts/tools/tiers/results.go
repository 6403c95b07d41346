package main

import (
	"bufio"
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"
)

const module = "github.com/shepherd-project/shepherd/"

// event is a line of go test -json.
type event struct {
	Action     string
	Package    string
	ImportPath string // of what does not compile
	Test       string
	Output     string
	Elapsed    float64 // seconds
}

// failure is a test, or a package beyond its tests, that failed.
type failure struct {
	name, output string
	again        string // the command that runs it alone
}

func (f failure) String() string {
	text := "--- FAIL " + f.name + "\n" + f.output
	if f.again != "" {
		text += "    alone: " + f.again + "\n"
	}
	return text
}

// summaryLines is how many of a failed test's messages the last lines of a run repeat.
const summaryLines = 5

// testMessage is the first line of what a test has logged, or of a panic.
var testMessage = regexp.MustCompile(`(?m)^(?:\s+\w+_test\.go:\d+|panic): .*`)

// summary has the test's first messages, because logs of servers can push them out of a log's tail.
func (f failure) summary() string {
	var text strings.Builder
	fmt.Fprintln(&text, "FAIL", f.name)
	for _, line := range testMessage.FindAllString(f.output, summaryLines) {
		fmt.Fprintf(&text, "    %.400s\n", strings.TrimSpace(line))
	}
	return text.String()
}

// testResults is what became of each test, by package and name.
type testResults struct {
	passed  map[string]bool
	skipped map[string]string // the reason
	took    time.Duration
	failed  []failure
	slow    []slowTest
	cpu     time.Duration // of all its processes
}

// slowTest is a top-level test that took slowAfter seconds or more.
type slowTest struct {
	name    string
	seconds float64
}

const slowAfter = 20

// printSlowest shows where to look when the tiers take too long.
func (o *testResults) printSlowest(w io.Writer) {
	if len(o.slow) == 0 {
		return
	}
	slices.SortFunc(o.slow, func(a, b slowTest) int { return cmp.Compare(b.seconds, a.seconds) })
	fmt.Fprintln(w, "\nslowest tests")
	for _, s := range o.slow[:min(len(o.slow), 25)] {
		fmt.Fprintf(w, "%6.1f s  %s\n", s.seconds, s.name)
	}
}

func newTestResults() testResults {
	return testResults{passed: map[string]bool{}, skipped: map[string]string{}}
}

// reader follows the events of one go test.
type reader struct {
	*testResults
	tier    tier
	w       io.Writer                    // is told of packages as they end
	running map[string]map[string][]byte // package, test ("" beyond them), what it said
}

// read takes the events of one go test of a tier.
func (o *testResults) read(t tier, from io.Reader, w io.Writer) error {
	r := reader{o, t, w, map[string]map[string][]byte{}}
	lines := bufio.NewScanner(from)
	lines.Buffer(nil, 16<<20)
	for lines.Scan() {
		var e event
		if err := json.Unmarshal(lines.Bytes(), &e); err != nil {
			fmt.Fprintln(w, lines.Text())
			continue
		}
		r.take(e)
	}
	return lines.Err()
}

func (r *reader) take(e event) {
	pkg := strings.TrimPrefix(e.Package+e.ImportPath, module)
	tests := r.running[pkg]
	if tests == nil {
		tests = map[string][]byte{}
		r.running[pkg] = tests
	}
	name := pkg + "." + e.Test
	switch {
	case e.Action == "run":
		tests[e.Test] = nil
	case e.Action == "output" || e.Action == "build-output":
		if !strings.HasPrefix(e.Output, "=== ") { // that a test runs, pauses, goes on
			tests[e.Test] = append(tests[e.Test], e.Output...)
		}
	case e.Action == "build-fail":
		r.fail(pkg, tests[""], "")
	case e.Test == "" && e.Action == "fail":
		r.broken(pkg, tests)
		delete(r.running, pkg)
	case e.Test == "" && (e.Action == "pass" || e.Action == "skip"):
		if strings.Contains(string(tests[""]), "(cached)") {
			pkg += " (has not changed since it passed)"
		}
		if e.Action == "pass" {
			fmt.Fprintln(r.w, "ok  ", pkg)
		}
		delete(r.running, pkg)
	case e.Action == "pass":
		r.passed[name] = true
		if e.Elapsed >= slowAfter && !strings.Contains(e.Test, "/") {
			r.slow = append(r.slow, slowTest{name, e.Elapsed})
		}
		delete(tests, e.Test)
	case e.Action == "skip":
		r.skipped[name] = skipReason(tests[e.Test])
		delete(tests, e.Test)
	case e.Action == "fail":
		r.fail(name, tests[e.Test], r.tier.again(pkg, e.Test))
		delete(tests, e.Test)
	}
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

// fail prints a failure at once, since the summary may be an hour away.
func (r *reader) fail(name string, output []byte, again string) {
	f := failure{name, clipLines(readable(string(output))), again}
	fmt.Fprint(r.w, f)
	r.failed = append(r.failed, f)
}

// maxLine keeps one printed value from pushing the rest of a failure out of a log's tail.
const maxLine = 2000

// clipLines cuts the middle out of each line that is longer than maxLine bytes.
func clipLines(text string) string {
	var clipped strings.Builder
	for line := range strings.Lines(text) {
		if n := len(line) - maxLine; n > 0 {
			line = fmt.Sprintf("%s[%d bytes omitted]%s", line[:maxLine/2], n, line[n+maxLine/2:])
		}
		clipped.WriteString(line)
	}
	return clipped.String()
}

// broken is the end of a package that failed: by tests that have said so, by what
// ended it while tests were running, or by what came before or after them.
func (r *reader) broken(pkg string, tests map[string][]byte) {
	var beyond []byte
	for line := range strings.Lines(string(tests[""])) {
		if !strings.HasPrefix(line, "FAIL") && !strings.HasPrefix(line, "exit status") {
			beyond = append(beyond, line...)
		}
	}
	delete(tests, "")
	for _, test := range slices.Sorted(maps.Keys(tests)) {
		r.fail(pkg+"."+test+", which was running when its package ended", tests[test], r.tier.again(pkg, test))
	}
	told := slices.ContainsFunc(r.failed, func(f failure) bool { return strings.HasPrefix(f.name, pkg+".") })
	if len(beyond) > 0 || !told {
		r.fail(pkg, beyond, r.tier.again(pkg, ""))
	}
}
