package dialogue

import (
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestOnlyAQuestionIsSilent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out strings.Builder
		r := NewConsole(&out)
		go r.BreakSilence(t.Context())
		r.Enter("checking")
		time.Sleep(5 * time.Second)
		r.WaitFor("a is away\nadvice")
		time.Sleep(5 * time.Second)
		r.Enter("")
		time.Sleep(time.Minute)
		if want := "[  4s] still checking\n[  8s] waiting: a is away\n"; out.String() != want {
			t.Errorf("got %q, want %q", &out, want)
		}
	})
}
