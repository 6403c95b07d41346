package nsrestore

import (
	"context"
	"fmt"
	"io"
	"strings"
	"time"
)

const (
	pollInterval     = 500 * time.Millisecond
	progressInterval = 5 * time.Second
)

// progress prints a line now and then.
type progress struct {
	out  io.Writer
	said time.Time
}

func newProgress(out io.Writer) *progress { return &progress{out: out, said: time.Now()} }

func (p *progress) say(format string, args ...any) {
	if time.Since(p.said) >= progressInterval {
		p.said = time.Now()
		fmt.Fprintf(p.out, format+"\n", args...)
	}
}

func pause(ctx context.Context) {
	select {
	case <-time.After(pollInterval):
	case <-ctx.Done():
	}
}

// await polls until check waits for nothing, or has said nothing new for the timeout. It returns the last result.
func (r *Restore) await(ctx context.Context, timeout time.Duration, check func() (waiting []string)) []string {
	seen := map[string]bool{}
	for advanced := time.Now(); ; pause(ctx) {
		waiting := check()
		if state := strings.Join(waiting, "\n"); !seen[state] {
			seen[state] = true
			advanced = time.Now()
		}
		if len(waiting) == 0 || time.Since(advanced) > timeout || ctx.Err() != nil {
			return waiting
		}
		r.progress.say("waiting for %d: %s", len(waiting), waiting[0])
	}
}
