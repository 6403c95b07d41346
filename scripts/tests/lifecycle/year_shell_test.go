package lifecycle

import (
	"fmt"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/scripts/tests/lifecycle/internal/year"
)

// note adds what is no command to the transcript.
func (y *team) note(format string, args ...any) { y.transcribe("# " + fmt.Sprintf(format, args...)) }

func (y *team) transcribe(line string) {
	y.transcript = append(y.transcript, line)
	y.t.Log(time.Now().Format("15:04:05.0"), line)
}

func (y *team) pause(d time.Duration) {
	y.transcript = append(y.transcript, fmt.Sprintf("%s$ sleep %g", y.desk.Name, d.Seconds()))
	<-time.After(d)
}

// query runs a command line on the laptop in use, and leaves it out of the transcript.
// Meanwhile it boots the machines that ask for a reboot.
func (y *team) query(line string) (out string, err error) {
	done := make(chan struct{})
	go func() {
		defer close(done)
		out, err = y.desk.try("timeout -v 6m sh -ec '" + strings.ReplaceAll(line, "'", `'\''`) + "'")
	}()
	for {
		select {
		case <-done:
			return out, err
		case <-time.After(200 * time.Millisecond):
			y.finishReboots()
		}
	}
}

// enter types a command line, and keeps the warnings of its plan.
func (y *team) enter(line string) (string, error) {
	y.transcribe(y.desk.Name + "$ " + line)
	out, err := y.query(line)
	if out != "" {
		y.t.Log(out)
	}
	for text := range strings.Lines(out) {
		if strings.Contains(text, "warning: ") || strings.Contains(text, "which cuts") {
			y.warnings = append(y.warnings, text)
		}
	}
	return out, err
}

// must types a command without which the test cannot go on.
func (y *team) must(format string, args ...any) string {
	y.t.Helper()
	began := time.Now()
	out, err := y.enter(fmt.Sprintf(format, args...))
	if err != nil {
		y.saveJournals(began)
		y.t.Fatal(err)
	}
	return out
}

// on types a command on a machine.
func (y *team) on(h *host, line string) {
	y.transcribe(h.Name + "# " + line)
	h.ok(line)
}

// perform types the main command of a routine step, with the step's habit. Ctrl-C comes within the usual
// duration of the command, and never if that is 0.
func (y *team) perform(usual time.Duration, line string) {
	if usual > 0 && (y.habit == year.Interrupted || y.habit == year.HandedOver) {
		// Like a terminal, timeout signals the whole process group.
		interrupted := fmt.Sprintf("timeout --preserve-status -s INT %g %s", y.upTo(usual).Seconds(), line)
		if y.attempt(interrupted) == nil {
			return
		}
		if y.habit == year.HandedOver {
			y.desk = y.otherLaptop()
		}
	}
	if err := y.attempt(line); err != nil {
		y.deadEnd("a routine command has failed on a healthy cluster: %v", err)
		y.repair()
		y.must("%s", line)
	}
	if y.habit != year.Twice {
		return
	}
	if err := y.attempt(line); err != nil {
		y.deadEnd("a command has failed when it was repeated: %v", err)
	}
}

// attempt types a command whose exit code 0 says that all applications work.
func (y *team) attempt(line string) error {
	began := time.Now()
	_, err := y.enter(line)
	if err == nil {
		y.succeeded(year.Success{Command: line, Span: year.Span{Start: began, End: time.Now()}})
	}
	return err
}

func (y *team) succeeded(s year.Success) {
	y.log.update(func(r *year.Record) { r.Successes = append(r.Successes, s) })
}

func (y *team) deadEnd(format string, args ...any) {
	y.log.update(func(r *year.Record) { r.DeadEnds = append(r.DeadEnds, fmt.Sprintf(format, args...)) })
}
