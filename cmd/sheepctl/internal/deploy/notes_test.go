package deploy

import (
	"regexp"
	"strings"
	"testing"
)

func TestNoteOfSeveralMachinesIsPrintedOnce(t *testing.T) {
	var out strings.Builder
	r := newConsole(&out)
	flush := r.gatherNotes()
	r.noteOf("b", "warning: no clock")
	r.noteOf("a", "warning: no clock")
	r.noteOf("b", "note: no restic")
	flush()
	r.noteOf("a", "warning: no clock")
	r.noteOf("a", "note: no module")
	const want = "a, b: warning: no clock\nb: note: no restic\na: note: no module\n"
	if got := regexp.MustCompile(`\[.*s\] `).ReplaceAllString(out.String(), ""); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
