package main

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
)

// record has a file for each tier that has passed on one commit. A nil record keeps nothing.
//
// A file vouches for the commit, so it is written only if the work tree equals the commit both when the run
// starts and when the tier ends. It is removed before the tier runs again, so a later failure outweighs it.
type record struct{ commit, dir string }

// openRecord returns the record of the commit in the current directory.
func openRecord() (*record, error) {
	commit, err := cleanCommit()
	if err != nil {
		return nil, err
	}
	cache, err := os.UserCacheDir()
	if err != nil {
		return nil, err
	}
	dir := filepath.Join(cache, "shepherd", "passed", commit)
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, err
	}
	return &record{commit, dir}, nil
}

var errUncommitted = errors.New("the work tree has uncommitted changes")

func cleanCommit() (string, error) {
	changes, err := exec.Command("git", "status", "--porcelain", "--untracked-files=normal").Output()
	if err != nil {
		return "", fmt.Errorf("git status: %w", err)
	}
	if len(changes) > 0 {
		return "", errUncommitted
	}
	commit, err := exec.Command("git", "rev-parse", "HEAD").Output()
	if err != nil {
		return "", fmt.Errorf("git rev-parse: %w", err)
	}
	return strings.TrimSpace(string(commit)), nil
}

// conditions is the content of a tier's file: what its result depends on, apart from the commit.
func conditions(t tier) string {
	if t.args[0] == "scripts/soak" {
		return runtime.Version() + " SOAK_MINUTES=" + os.Getenv("SOAK_MINUTES") + "\n"
	}
	return runtime.Version() + "\n"
}

func (r *record) has(t tier) bool {
	if r == nil {
		return false
	}
	text, err := os.ReadFile(filepath.Join(r.dir, t.name))
	return err == nil && string(text) == conditions(t)
}

func (r *record) add(t tier) error {
	if r == nil {
		return nil
	}
	commit, err := cleanCommit()
	if err != nil {
		return err
	}
	if commit != r.commit {
		return fmt.Errorf("the commit has changed from %.8s to %.8s", r.commit, commit)
	}
	return os.WriteFile(filepath.Join(r.dir, t.name), []byte(conditions(t)), 0o644)
}

func (r *record) remove(t tier) error {
	if r == nil {
		return nil
	}
	if err := os.Remove(filepath.Join(r.dir, t.name)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
