package testenv

import (
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// TestOnlyDeclaredProgramsRun starts itself again, on a machine that has one more program.
func TestOnlyDeclaredProgramsRun(t *testing.T) {
	const inner, tool = "TESTENV_TEST_INNER", "testenv-tool"
	if os.Getenv(inner) == "" {
		bin := t.TempDir()
		if err := os.WriteFile(filepath.Join(bin, tool), []byte("#!/bin/sh\n"), 0o755); err != nil {
			t.Fatal(err)
		}
		cmd := exec.Command(os.Args[0], "-test.run=^"+t.Name()+"$")
		cmd.Env = []string{inner + "=1", "PATH=" + bin + ":" + os.Getenv("PATH"), "HOME=" + t.TempDir()}
		if out, err := cmd.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		return
	}
	wantRuns := func(t *testing.T, want bool) {
		t.Helper()
		direct := exec.Command(tool).Run()
		inScript := exec.Command("sh", "-c", tool).Run()
		if errors.Is(direct, exec.ErrNotFound) == want || (inScript == nil) != want {
			t.Errorf("got %v, and in a script %v; the program should run: %v", direct, inScript, want)
		}
	}
	wantRuns(t, false)
	declared := false
	t.Run("declared", func(t *testing.T) {
		Program(t, tool)
		declared = true
		t.Run("twice", func(t *testing.T) { Program(t, tool) })
		wantRuns(t, true)
	})
	if !declared {
		t.Error("the declaration did not find the machine's program")
	}
	wantRuns(t, false)
}
