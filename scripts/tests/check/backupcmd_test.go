package check

import (
	"slices"
	"testing"
)

// What another command shares with the backup commands belongs in a package below both.
func TestOnlyMainImportsTheBackupCommands(t *testing.T) {
	var importers []string
	for pkg, imports := range packages(t) {
		if slices.Contains(imports, "cmd/sheepctl/internal/backupcmd") {
			importers = append(importers, pkg)
		}
	}
	if !slices.Equal(importers, []string{"cmd/sheepctl"}) {
		t.Errorf("the backup commands are imported by %v, want only cmd/sheepctl", importers)
	}
}
