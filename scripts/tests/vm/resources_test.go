//go:build soak

package vm

import (
	"path/filepath"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// TestResources checks huge pages, pod-level resources and resizes under systemd, with each cgroup version.
func TestResources(t *testing.T) {
	testenv.Root(t)
	for name, unified := range map[string]string{"v1": "0", "v2": "1"} {
		t.Run(name, func(t *testing.T) {
			m := newMachine(t, "testdata/debian/run")
			testenv.Fetched(t, "debian/complete")
			m.run(t, "scripts/tests/vm/testdata/debian/mkdisk", m.dir, filepath.Dir(m.cache))
			m.bootDebian(t, "resources", "systemd.unified_cgroup_hierarchy="+unified)
		})
	}
}
