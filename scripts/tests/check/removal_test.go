package check

import (
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// RemoveAll deletes through mounts, and on a node any directory may have a volume mounted in it.
func TestAgentDoesNotCallRemoveAll(t *testing.T) {
	err := filepath.WalkDir("../../../agent", func(path string, _ fs.DirEntry, err error) error {
		if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") || strings.Contains(path, "/testdata/") {
			return err
		}
		source, err := os.ReadFile(path)
		if strings.Contains(string(source), ".RemoveAll(") {
			t.Errorf("%s calls RemoveAll: use tree.Remove", path)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
