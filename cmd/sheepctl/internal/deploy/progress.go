package deploy

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/shepherd-project/shepherd/api/backoff"
)

// maxSilence is how long a command may print nothing.
const maxSilence = 4 * time.Second

// console is the state of a run's output.
type console struct {
	mu       sync.Mutex
	lastLine time.Time
	phase    string   // what the command does; empty while the user is asked something
	awaited  string   // why it waits, if it does
	said     []string // by sayOnce and note
	// gathered are the notes that are held back while gathering is set.
	gathered  []sharedNote
	gathering bool
}

func (r *run) say(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.sayLocked(fmt.Sprintf(format, args...))
}

func (r *run) sayLocked(text string) {
	r.lastLine = time.Now()
	fmt.Fprintf(r.Out, "[%3.0fs] %s\n", time.Since(r.began).Seconds(), printable(text))
}

// sayOnce is for steps that may be repeated.
func (r *run) sayOnce(format string, args ...any) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if text := fmt.Sprintf(format, args...); !slices.Contains(r.said, text) {
		r.said = append(r.said, text)
		r.sayLocked(text)
	}
}

// enter names the present phase, and returns the one before.
func (r *run) enter(phase string) (before string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	before, r.phase = r.phase, phase
	return before
}

func (r *run) waitFor(reason string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.awaited, _, _ = strings.Cut(reason, "\n")
}

// breakSilence says what the command is doing whenever no step has done so.
func (r *run) breakSilence(ctx context.Context) {
	for backoff.Sleep(ctx, maxSilence/8) {
		r.mu.Lock()
		switch {
		case r.phase == "" || time.Since(cmp.Or(r.lastLine, r.began)) < maxSilence:
		case r.awaited != "":
			r.sayLocked("waiting: " + r.awaited)
		default:
			r.sayLocked("still " + r.phase)
		}
		r.mu.Unlock()
	}
}

// progressReader counts what is sent to a machine.
type progressReader struct {
	io.Reader
	host        *host
	name        string
	done, total int64
	ended       atomic.Bool
}

func (p *progressReader) Read(b []byte) (int, error) {
	n, err := p.Reader.Read(b)
	p.done += int64(n)
	p.ended.Store(err != nil)
	p.host.run.waitFor(fmt.Sprintf("%s has %d of %d MB of %s", p.host.label, p.done/1e6, p.total/1e6, p.name))
	return n, err
}
