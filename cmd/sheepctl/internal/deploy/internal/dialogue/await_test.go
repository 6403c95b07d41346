package dialogue

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func TestAwait(t *testing.T) {
	for name, c := range map[string]struct {
		// results has a letter for each check: it passes, fails, or fails for good. The last one repeats.
		results          string
		times            int
		takes, interrupt time.Duration
		want             string
	}{
		"at once":                       {results: "p", times: 1, want: "1 checks in 0s: <nil>"},
		"a failure restarts the series": {results: "ppfp", times: 3, want: "6 checks in 4.4s: <nil>"},
		"a series outlasts the timeout": {results: strings.Repeat("f", 26) + "p", times: 3, want: "29 checks in 6.6s: <nil>"},
		"timeout":                       {results: "f", times: 1, want: "28 checks in 5.52s: after 5s: down"},
		"permanent":                     {results: "fg", times: 1, want: "2 checks in 20ms: gone"},
		"slow checks stay apart":        {results: "p", times: 3, takes: time.Minute, want: "3 checks in 3m2s: <nil>"},
		"interrupt":                     {results: "f", times: 1, interrupt: 1500 * time.Millisecond, want: "20 checks in 1.5s: context canceled"},
	} {
		synctest.Test(t, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			defer time.AfterFunc(cmp.Or(c.interrupt, time.Hour), cancel).Stop()
			outcomes := map[byte]error{'f': errors.New("down"), 'g': Permanent(errors.New("gone"))}
			began, checks := time.Now(), 0
			err := new(Console).Await(ctx, 5*time.Second, c.times, func() error {
				time.Sleep(c.takes)
				checks++
				return outcomes[c.results[min(checks, len(c.results))-1]]
			})
			if got := fmt.Sprintf("%d checks in %v: %v", checks, time.Since(began).Round(10*time.Millisecond), err); got != c.want {
				t.Errorf("%s: got %q, want %q", name, got, c.want)
			}
		})
	}
}
