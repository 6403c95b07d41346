package runtime

import (
	"context"
	"errors"
	"strings"
	"sync"
	"testing"
	"time"
)

func execLate(t *testing.T, r *Runtime, uid string) {
	var stdout, stderr strings.Builder
	code, err := r.Exec(testContext(t), uid, "a", ExecConfig{Args: []string{"/guest", "late"}, Stdout: &stdout, Stderr: &stderr, AwaitOutput: true})
	if code != 3 || err != nil || stdout.String() != "late output\n" || stderr.String() != "late error\n" {
		t.Errorf("pod %s: exit code %d, %v, stdout %q, stderr %q", uid, code, err, &stdout, &stderr)
	}
}

func TestExecAwaitsBackgroundOutput(t *testing.T) {
	r := newRuntime(t)
	start(t, r, guest("a", "sleep"))
	daemon := []string{"/guest", "daemon"}
	var wg sync.WaitGroup
	wg.Go(func() { execLate(t, r, "uid-1") })
	wg.Go(func() {
		if code, err := r.Exec(testContext(t), "uid-1", "a", ExecConfig{Args: daemon}); code != 0 || err != nil {
			t.Errorf("a hook that starts a daemon: exit code %d, %v", code, err)
		}
	})
	wg.Go(func() {
		var out strings.Builder
		code, err := r.Exec(testContext(t), "uid-1", "a", ExecConfig{Args: daemon, Stdout: &out, TTY: true, AwaitOutput: true})
		if code != 0 || err != nil || !strings.Contains(out.String(), "its further output is not shown") {
			t.Errorf("a terminal: exit code %d, %v, output %q", code, err, &out)
		}
	})
	wg.Go(func() {
		ctx, cancel := context.WithTimeout(testContext(t), 3*time.Second)
		defer cancel()
		if code, err := r.Exec(ctx, "uid-1", "a", ExecConfig{Args: daemon, AwaitOutput: true}); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("a client that stops waiting: exit code %d, %v", code, err)
		}
	})
	wg.Wait()
}

// upgradeShimsThatDropLateOutput keeps the containers of such shims running.
func upgradeShimsThatDropLateOutput(t *testing.T) {
	r := openRuntime(t, runEarlier(t, "0960cd4",
		PodConfig{UID: "uid-1", Namespace: "default", Name: "fenced", Lease: time.Hour, LeaseFrom: now(t), Resources: Resources{CPULimit: 500}},
		PodConfig{UID: "uid-2", Namespace: "default", Name: "shared", SharePIDNamespace: true},
		PodConfig{UID: "uid-3", Namespace: "default", Name: "plain"}))
	var wg sync.WaitGroup
	for _, uid := range []string{"uid-1", "uid-2", "uid-3"} {
		wg.Go(func() {
			execLate(t, r, uid)
			if err := r.Running(uid, "a"); err != nil {
				t.Error(uid, err)
			}
		})
	}
	wg.Wait()
}
