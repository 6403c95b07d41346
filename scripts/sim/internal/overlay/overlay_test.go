package overlay

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/internal/goversion"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// TestSeedDecidesEverything runs a program that races goroutines, timers and maps with pointer keys,
// at addresses that differ from run to run.
func TestSeedDecidesEverything(t *testing.T) {
	testenv.Long(t)
	dir := t.TempDir()
	probe, err := Build(t.Context(), "./testdata/probe", dir, t.Output())
	if err != nil {
		t.Fatal(err)
	}
	seeds := map[string]string{} // by digest
	for range 10 {
		for _, seed := range []string{"1", "2", "3"} {
			cmd := exec.Command(probe, seed, dir)
			cmd.Env = Env
			out, err := cmd.CombinedOutput()
			if err != nil {
				t.Fatalf("seed %s: %v\n%s", seed, err, out)
			}
			seeds[string(out)] = seed
		}
	}
	if len(seeds) != 3 {
		t.Errorf("three seeds gave these digests: %v", seeds)
	}
}

// A go command may lack the network, or ignore GOTOOLCHAIN.
func TestAnotherVersionOfGoIsNamed(t *testing.T) {
	for script, cause := range map[string]string{
		`echo '{"GOVERSION": "go1.99.0"}'`:         "it is go1.99.0",
		"echo toolchain not available >&2; exit 1": "toolchain not available",
	} {
		bin := t.TempDir()
		if err := os.WriteFile(filepath.Join(bin, "go"), []byte("#!/bin/sh\n"+script), 0o700); err != nil {
			t.Fatal(err)
		}
		t.Setenv("PATH", bin)
		_, err := NewTool(t.Context(), t.TempDir())
		if !errors.Is(err, ErrVersion) {
			t.Fatalf("got %v, want %v", err, ErrVersion)
		}
		for _, want := range []string{cause, "install " + goversion.Pinned()} {
			if !strings.Contains(err.Error(), want) {
				t.Errorf("%q lacks %q", err, want)
			}
		}
	}
}

func TestEditThatDoesNotApply(t *testing.T) {
	src := t.TempDir()
	path := filepath.Join(src, edits[0].file)
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(path, []byte("package runtime\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := patch(src); err == nil || !strings.Contains(err.Error(), path) || !strings.Contains(err.Error(), "edits.go") {
		t.Errorf("got %v, want an error that names the file and the remedy", err)
	}
}
