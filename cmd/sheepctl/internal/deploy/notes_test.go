package deploy

import (
	"regexp"
	"strings"
	"testing"
)

func TestNoteOfSeveralMachinesIsPrintedOnce(t *testing.T) {
	var out strings.Builder
	r := &run{Options: Options{Out: &out}}
	a, b := &host{label: "a", run: r}, &host{label: "b", run: r}
	flush := r.gatherNotes()
	b.note("warning: no clock")
	a.note("warning: no clock")
	b.note("note: no restic")
	flush()
	a.note("warning: no clock")
	a.note("note: no module")
	const want = "a, b: warning: no clock\nb: note: no restic\na: note: no module\n"
	if got := regexp.MustCompile(`\[.*s\] `).ReplaceAllString(out.String(), ""); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
