package restic

import (
	"os"
	"path/filepath"
	"runtime"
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

func TestRemoveLeftCaches(t *testing.T) {
	if runtime.GOOS != "linux" {
		t.Skip("servers run only on Linux")
	}
	tmp := t.TempDir()
	t.Setenv("TMPDIR", tmp)
	stays := map[string]bool{cachePrefix + "left": false, cachePrefix + "busy": true, "other": true}
	for name := range stays {
		if err := os.MkdirAll(filepath.Join(tmp, name, "index"), 0o700); err != nil {
			t.Fatal(err)
		}
	}
	unlock, err := lockCache(filepath.Join(tmp, cachePrefix+"busy"))
	if err != nil {
		t.Fatal(err)
	}
	defer unlock()
	if err := RemoveLeftCaches(); err != nil {
		t.Fatal(err)
	}
	for name, want := range stays {
		if _, err := os.Stat(filepath.Join(tmp, name)); (err == nil) != want {
			t.Errorf("%s: %v, but it should stay: %v", name, err, want)
		}
	}
}
