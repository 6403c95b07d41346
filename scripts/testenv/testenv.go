// Package testenv lets a test state what it needs from the machine, and wait for other processes.
//
// A test that lacks something is skipped with the reason. `make test` counts these skips, and the
// later gates fail on them. No function here downloads or installs anything.
//
// Importing the package restricts the PATH of a test binary to the basic programs. See [Program].
// It also makes -short the default of a go test that names no test, and leaves out the slow tests there.
package testenv

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// Root skips the test unless it runs as root.
func Root(t testing.TB) {
	t.Helper()
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
}

// Long skips the test under -short. It marks tests that start daemons, or compile large programs.
func Long(t testing.TB) {
	t.Helper()
	if testing.Short() {
		t.Skip("too long for -short, which is the default: " + howToRun)
	}
}

// History skips the test unless git has the commit. Building that commit is [Long].
func History(t testing.TB, commit string) {
	t.Helper()
	Long(t)
	Program(t, "git")
	if err := exec.Command("git", "cat-file", "-e", commit).Run(); err != nil {
		t.Skipf("needs commit %s of the project's history (git fetch --unshallow): %v", commit, err)
	}
}

// Fetched returns the path of a file or directory that scripts/setup has fetched.
// It skips the test if there is none.
func Fetched(t testing.TB, name string) string {
	t.Helper()
	path, err := fetched(name)
	if err != nil {
		t.Skipf("needs %s: run `scripts/setup all`, or `scripts/setup soak` for a soak test (%v)", name, err)
	}
	return path
}

func fetched(name string) (string, error) {
	cache, err := os.UserCacheDir()
	if err != nil {
		return "", err
	}
	path := filepath.Join(cache, "shepherd", name)
	_, err = os.Stat(path)
	return path, err
}
