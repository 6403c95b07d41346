package dialogue

import (
	"regexp"
	"strings"
	"testing"
)

func TestNoteOfSeveralMachinesIsPrintedOnce(t *testing.T) {
	var out strings.Builder
	r := NewConsole(&out)
	flush := r.GatherNotes()
	r.NoteOf("b", "warning: no clock")
	r.NoteOf("a", "warning: no clock")
	r.NoteOf("b", "note: no restic")
	flush()
	r.NoteOf("a", "warning: no clock")
	r.NoteOf("a", "note: no module")
	const want = "a, b: warning: no clock\nb: note: no restic\na: note: no module\n"
	if got := regexp.MustCompile(`\[.*s\] `).ReplaceAllString(out.String(), ""); got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
