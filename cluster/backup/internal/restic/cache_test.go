package restic

import (
	"os"
	"testing"
)

// The program stands for a restic that never stops filling its cache.
func TestRunWithTooLargeACacheIsRepeatedWithout(t *testing.T) {
	bin, temp := t.TempDir(), t.TempDir()
	const program = `#!/bin/sh
[ "$1" = --no-cache ] && exit 0
head -c 2000000 /dev/zero >"${1#--cache-dir=}/pack"
exec sleep infinity`
	if err := os.WriteFile(bin+"/restic", []byte(program), 0o755); err != nil {
		t.Fatal(err)
	}
	t.Setenv("PATH", bin)
	t.Setenv("TMPDIR", temp)
	if err := (Run{Args: []string{"check"}}).cached(t.Context(), 1<<20); err != nil {
		t.Error(err)
	}
	if left, err := os.ReadDir(temp); len(left) > 0 || err != nil {
		t.Errorf("it has left %v, %v", left, err)
	}
}
