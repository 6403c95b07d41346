// Package ledger checks that writes happen exactly once, on a list to which clients only append.
//
// It complements package histories. An append is not idempotent, so each repeated or lost write stays
// visible. Requests do not wait for one another, so they keep arriving while a server hangs. And a
// controller writes the same object, so only preconditions keep it from undoing an append.
package ledger

import (
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/scripts/sim/internal/trace"
	"github.com/shepherd-project/shepherd/scripts/sim/internal/workload"
)

// Config is what a Ledger needs.
type Config struct {
	Book Book
	// Send makes a request at any server, and returns the body of the response.
	Send func(method, path, body string) ([]byte, error)
	// Forgetful says that servers keep so few outcomes that a resent request can be too old.
	Forgetful bool
	Trace     *trace.Trace
}

// Ledger is for the inside of rt.Run.
type Ledger struct {
	Config
	serial   int
	seen     []string // the longest list in any response
	rejected map[string]error
}

// New returns a Ledger without entries.
func New(cfg Config) *Ledger { return &Ledger{Config: cfg, rejected: map[string]error{}} }

// Create creates the book. After an error it can be called again.
func (l *Ledger) Create() error {
	for _, o := range l.Book.objects {
		if _, err := l.Send(http.MethodPost, o[0], o[1]); err != nil && !workload.HasCode(err, http.StatusConflict) {
			return err
		}
	}
	return nil
}

// Work appends entries for the time d, with pauses of up to think. Each success is followed by a read.
func (l *Ledger) Work(d, think time.Duration) {
	var requests sync.WaitGroup
	defer requests.Wait()
	for start := time.Now(); time.Since(start) < d; time.Sleep(rand.N(think)) {
		requests.Go(func() {
			if l.append() {
				_ = l.Read() // it may fail during a fault
			}
		})
	}
}

// append also sets a switch at random, and half of the time requires a position of it. So a request
// that was rejected would succeed a moment later, if a copy of it were still on its way.
func (l *Ledger) append() (acknowledged bool) {
	l.serial++
	entry, before := strconv.Itoa(l.serial), len(l.seen)
	patch := fmt.Sprintf(`{"op":"replace","path":"%[1]s/workingDir","value":"/%[2]d"},{"op":"add","path":"%[1]s/args/-","value":%[3]q}`, l.Book.pointer, rand.N(2), entry)
	if rand.N(2) == 0 {
		patch = fmt.Sprintf(`{"op":"test","path":"%s/workingDir","value":"/%d"},%s`, l.Book.pointer, rand.N(2), patch)
	}
	body, err := l.Send(http.MethodPatch, l.Book.path, "["+patch+"]")
	l.Trace.Logf("book", "append %s: %v", entry, err)
	switch {
	case err == nil:
		l.Trace.Count("appends")
		if list := l.observe("append "+entry, body, before+1); len(list) > 0 && list[len(list)-1] != entry {
			l.Trace.Failf("exactly once", "the response to append %s has %v", entry, list)
		}
	case workload.ChangedNothing(err):
		l.rejected[entry] = err
		l.checkEntries()
	case strings.Contains(err.Error(), "too old to tell") && !l.Forgetful:
		l.Trace.Failf("resend", "append %s: %v", entry, err)
	}
	return err == nil
}

// Read checks the book as one server shows it.
func (l *Ledger) Read() error {
	before := len(l.seen)
	body, err := l.Send(http.MethodGet, l.Book.path, "")
	if err == nil {
		l.observe("a read", body, before)
	}
	return err
}

// Mark returns a function for after the restore of a backup that begins now. It forgets the later entries.
func (l *Ledger) Mark() (rewind func()) {
	length := len(l.seen)
	return func() { l.seen = l.seen[:length] }
}

// observe checks a response. least is the length that was known to be reached when its request began.
func (l *Ledger) observe(what string, body []byte, least int) []string {
	list, err := entries(body)
	common := min(len(list), len(l.seen))
	switch {
	case err != nil:
		l.Trace.Failf("decoding", "%s: %v", what, err)
	case !slices.Equal(list[:common], l.seen[:common]):
		l.Trace.Failf("lost write", "%s shows %v after %v", what, list, l.seen)
	case len(list) < least:
		l.Trace.Failf("lost write", "%s shows %d entries, and not at least %d", what, len(list), least)
	case len(list) > len(l.seen):
		l.seen = list
		l.checkEntries()
	}
	return list
}

func (l *Ledger) checkEntries() {
	for i, entry := range l.seen {
		if slices.Contains(l.seen[:i], entry) {
			l.Trace.Failf("exactly once", "append %s happened twice: %v", entry, l.seen)
		} else if err := l.rejected[entry]; err != nil {
			l.Trace.Failf("exactly once", "append %s happened, but was rejected with %v", entry, err)
		}
	}
}
