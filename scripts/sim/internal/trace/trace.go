// Package trace records what happens in one simulated run, as a hash and optionally as text.
package trace

import (
	"encoding/binary"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"
)

// maxProblems limits a report. Later problems mostly follow from the first.
const maxProblems = 10

// Trace is for the inside of rt.Run.
type Trace struct {
	start    time.Time
	hash     *xxhash.Digest
	text     io.Writer
	problems []string
	failure  chan struct{}
	counts   map[string]int
	censuses [][]string
}

// New returns a Trace that starts now. Writing text must not affect the run.
func New(text io.Writer) *Trace {
	return &Trace{start: time.Now(), hash: xxhash.New(), text: text, failure: make(chan struct{}), counts: map[string]int{}}
}

// Elapsed is the simulated time since the start.
func (t *Trace) Elapsed() time.Duration { return time.Since(t.start) }

// Logf adds a line.
func (t *Trace) Logf(source, format string, args ...any) {
	line := fmt.Appendf(nil, "%11.6f %-5s %s\n", t.Elapsed().Seconds(), source, strings.TrimSpace(fmt.Sprintf(format, args...)))
	_, _ = t.hash.Write(line) // it never fails
	_, _ = t.text.Write(line) // nobody may be reading
}

// Data adds bytes and their time to the hash only.
func (t *Trace) Data(p []byte) {
	var at [8]byte
	binary.LittleEndian.PutUint64(at[:], uint64(t.Elapsed()))
	_, _ = t.hash.Write(at[:])
	_, _ = t.hash.Write(p)
}

// Failf records a failed check. The name of the check comes first, so that a shrinker can tell failures apart.
func (t *Trace) Failf(check, format string, args ...any) {
	problem := check + ": " + fmt.Sprintf(format, args...)
	t.Logf("FAIL", "%s", problem)
	if !t.Failed() {
		close(t.failure)
	}
	if len(t.problems) < maxProblems {
		t.problems = append(t.problems, problem)
	}
}

// Count notes that a case was reached. A case that no seed reaches is not tested.
func (t *Trace) Count(what string) { t.counts[what]++ }

// AddCensus records a state in which the cluster has come to rest.
func (t *Trace) AddCensus(lines []string) { t.censuses = append(t.censuses, lines) }

// Failed reports whether a check has failed.
func (t *Trace) Failed() bool { return len(t.problems) > 0 }

// Failure returns a channel that is closed when the first check fails.
func (t *Trace) Failure() <-chan struct{} { return t.failure }

// Result is the outcome of a run.
type Result struct {
	Hash      string
	Simulated time.Duration
	Problems  []string
	Counts    map[string]int
	Censuses  [][]string
}

// Result returns the outcome so far.
func (t *Trace) Result() Result {
	return Result{Hash: fmt.Sprintf("%016x", t.hash.Sum64()), Simulated: t.Elapsed(), Problems: t.problems, Counts: t.counts, Censuses: t.censuses}
}

// Writer returns a writer that adds each write as a line. A line that reports a recovered panic is a failure.
func (t *Trace) Writer(source string) io.Writer { return writer{t, source} }

type writer struct {
	trace  *Trace
	source string
}

func (w writer) Write(p []byte) (int, error) {
	w.trace.Logf(w.source, "%s", p)
	if line, _, _ := strings.Cut(string(p), "\n"); strings.Contains(line, "panic") {
		w.trace.Failf("crash", "%s: %s", w.source, line)
	}
	return len(p), nil
}
