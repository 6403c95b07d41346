package runtime

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// A pod that an agent cannot adopt, as after a downgrade, is no stray.
func TestFailedRecoveryKillsNothing(t *testing.T) {
	c := testConfig(t)
	r := openRuntime(t, c)
	createPod(t, r)
	start(t, r, guest("a", "sleep"))
	before, _ := find(r, "uid-1", "a")
	record := filepath.Join(r.podDir("uid-1"), podFile)
	saved, err := os.ReadFile(record)
	if err := errors.Join(err, r.Close(), os.WriteFile(record, []byte(`{"version":99}`), 0o600)); err != nil {
		t.Fatal(err)
	}
	older, err := New(c)
	if err != nil {
		t.Fatal(err)
	}
	if err := older.Recover(t.Context()); err == nil || !strings.Contains(err.Error(), "version 99") {
		t.Errorf("Recover = %v, want an error about the version", err)
	}
	if err := errors.Join(older.Close(), os.WriteFile(record, saved, 0o600)); err != nil {
		t.Fatal(err)
	}
	if after, _ := find(openRuntime(t, c), "uid-1", "a"); after.State != Running || after.PID != before.PID {
		t.Errorf("container = %+v, want process %d running", after, before.PID)
	}
}

func TestRecoveryRemovesOnlyTheLayersOfPods(t *testing.T) {
	c := testConfig(t)
	layers := filepath.Join(c.DataDir, layersName)
	for _, name := range []string{"postgres", "0b0e7a52-6f0c-4d0e-9d5a-3c1f6f1f2a10"} {
		if err := os.MkdirAll(filepath.Join(layers, name, "data"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	openRuntime(t, c)
	if left, err := os.ReadDir(layers); err != nil || len(left) != 1 || left[0].Name() != "postgres" {
		t.Errorf("left = %v, %v, want postgres", left, err)
	}
}
