package executor

import (
	"errors"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/remote"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func newCall(t *testing.T) *remote.Call {
	return &remote.Call{Context: t.Context(), Output: io.Discard}
}

// standIn makes shell code the only package manager, and returns its path.
func standIn(t *testing.T, manager, code string) string {
	dir := t.TempDir()
	must(t, os.WriteFile(filepath.Join(dir, manager), []byte("#!/bin/sh\n"+code), 0o700))
	must(t, os.Symlink(testenv.Program(t, "sleep"), filepath.Join(dir, "sleep")))
	t.Setenv("PATH", dir)
	return filepath.Join(dir, manager)
}

func TestResticNotePromisesOnlyARetryThatCanSucceed(t *testing.T) {
	for output, retried := range map[string]bool{
		"Error: Unable to find a match: restic":                             false,
		"Failed to resolve the transaction:\nNo match for argument: restic": false,
		"Error: Failed to download metadata for repo baseos":                true,
	} {
		standIn(t, "dnf", "echo '"+output+"' >&2; exit 1")
		note, err := ensureRestic(newCall(t), false)
		must(t, err)
		if strings.Contains(note, "retries") != retried || strings.Contains(note, "dnf install epel-release") == retried {
			t.Errorf("after %q the note is:\n%s", output, note)
		}
	}
}

func TestInterruptedDpkgIsNoProblemThatARetrySolves(t *testing.T) {
	problem := resticInstallProblem("E: dpkg was interrupted, you must manually run 'dpkg --configure -a' to correct the problem. \n")
	if strings.Contains(problem, "retries") || !strings.Contains(problem, "`dpkg --configure -a`") {
		t.Errorf("the problem is: %s", problem)
	}
}

// pacman releases its lock after SIGINT and SIGHUP, and has no handler for SIGTERM.
func TestTimeoutLeavesNoLockOfPacman(t *testing.T) {
	pacman := standIn(t, "pacman", `trap 'echo free >"$0.lck"; exit 130' INT HUP; echo held >"$0.lck"; sleep 60`)
	in := &installation{call: newCall(t), downloadLimit: time.Second}
	in.install(packages{others: []string{"restic"}})
	lock, err := os.ReadFile(pacman + ".lck")
	if errors.Is(err, fs.ErrNotExist) {
		return // on a busy machine, the timeout may come before the lock
	}
	if string(lock) != "free\n" {
		t.Errorf("the lock is %q (%v) after the timeout: %s", lock, err, &in.log)
	}
}

func TestResticProblem(t *testing.T) {
	for output, want := range map[string]string{
		"restic 0.14.0 compiled with go1.19.8 on linux/amd64\n": "",
		"restic 0.18.1-dev (compiled manually)\n":               "",
		"restic 0.9.6 compiled with go1.12\n":                   "this machine has 0.9.6",
		"hello\n":                                               "`restic version` prints \"hello\"",
	} {
		if got := resticProblem(output, nil); got != want {
			t.Errorf("%q: got %q, want %q", output, got, want)
		}
	}
	if got, want := resticProblem("", errors.New("wrong format")), "it does not run (wrong format)"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
