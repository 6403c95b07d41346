package vault

import (
	"errors"
	"os"
	"path/filepath"
	"testing"

	"github.com/shepherd-project/shepherd/cluster/backup/internal/restic"
)

// restic has no exit code for damage, and words that of an index differently from that of a pack.
func TestCheckFindsADamagedIndex(t *testing.T) {
	withRestic(t, func(t *testing.T) {
		r, dir := newRepository(t)
		snapshot, _ := backUp(t, r)
		indexes, err := r.IDs(t.Context(), restic.Index)
		must(t, err)

		// Its name fits its content, so only restic can tell.
		garbage := make([]byte, 100)
		must(t, os.Remove(filepath.Join(dir.Path, r.name(restic.Index, indexes[0]))))
		must(t, put(t.Context(), dir, r.name(restic.Index, restic.ID(garbage)), garbage))
		if err := r.Check(t.Context(), snapshot); !errors.Is(err, ErrDamaged) {
			t.Errorf("Check: %v", err)
		}
	})
}
