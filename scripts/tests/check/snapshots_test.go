package check

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// The Raft library's snapshot store in memory keeps half a snapshot after a crash, so a simulation on it fails rarely.
func TestNoTestUsesTheLibrarysSnapshotStore(t *testing.T) {
	const constructor = "raft.NewInmem" + "SnapshotStore"
	for _, folder := range []string{"api", "cluster", "cmd", "controllers", "fsm", "scripts"} {
		err := filepath.WalkDir("../../../"+folder, func(path string, entry fs.DirEntry, err error) error {
			if err == nil && entry.Name() == "node_modules" {
				return filepath.SkipDir
			}
			if err != nil || !strings.HasSuffix(path, ".go") {
				return err
			}
			source, err := os.ReadFile(path)
			if strings.Contains(string(source), constructor) {
				t.Errorf("%s calls %s: use snapshottest.NewStore", path, constructor)
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
}
