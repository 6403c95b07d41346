package remote

import (
	"bufio"
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

// lateStep is a line of the machine, and how long after the previous one it is sent.
type lateStep struct {
	after time.Duration
	text  string
}

// negotiateWith runs the dialogue with a machine that reads everything, sends the steps, and then hangs.
func negotiateWith(t *testing.T, steps []lateStep) error {
	farIn, stdin := io.Pipe()
	stdout, farOut := io.Pipe()
	l := &login{Reader: bufio.NewReader(stdout), stdin: stdin, stdout: stdout}
	defer l.Close()
	go func() { _, _ = io.Copy(io.Discard, farIn) }() // it ends with the login
	go func() {
		for _, step := range steps {
			select {
			case <-time.After(step.after):
			case <-t.Context().Done():
				return
			}
			_, _ = fmt.Fprintln(farOut, marker, step.text) // it fails after a timeout
		}
	}()
	m := Machine{Executor: func(_ string, send func(io.Reader, int64) error) error {
		return send(strings.NewReader("program"), int64(len("program")))
	}}
	return l.negotiate(m, StagePrefix)
}

func TestLoginTimesOutEachStepButTheUpload(t *testing.T) {
	const slow = loginTimeout - time.Second
	shell, upload := lateStep{slow, stepShell}, lateStep{slow, stepUpload + " aarch64"}
	received, ready := lateStep{10 * loginTimeout, stepReceived}, lateStep{slow, stepReady}
	const notStarted = "sheepctl has not started there after 2m0s: check that `sudo -n systemctl is-system-running` ends"
	for name, tc := range map[string]struct {
		steps []lateStep
		want  string // a part of the error
	}{
		"a slow machine on a slow link": {[]lateStep{shell, upload, received, ready}, ""},
		"start-up files hang":           {nil, "the login has run no command after 2m0s: check that `ssh HOST true` ends"},
		"systemctl hangs":               {[]lateStep{shell}, notStarted},
		"the uploaded program hangs":    {[]lateStep{shell, upload, received}, notStarted},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				err := negotiateWith(t, tc.steps)
				if tc.want == "" && err != nil {
					t.Errorf("the login failed: %v", err)
				}
				if tc.want != "" && (err == nil || !strings.Contains(err.Error(), tc.want)) {
					t.Errorf("got %v, want %q", err, tc.want)
				}
			})
		})
	}
}

func TestOnlyALoginThatWaitsShowsItsMessages(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var m messages
		var shown []string
		m.showOn(func(line string) { shown = append(shown, line) })
		fmt.Fprint(&m, "confirm this link\r\n\n")
		time.Sleep(2 * showDelay)
		fmt.Fprintln(&m, "the banner")
		m.showOn(nil)
		time.Sleep(2 * showDelay)
		if !strings.HasSuffix(m.String(), "the banner\n") || !slices.Equal(shown, []string{"confirm this link"}) {
			t.Errorf("it has shown %q of %q", shown, m.String())
		}
	})
}
