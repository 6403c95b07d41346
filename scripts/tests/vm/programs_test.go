//go:build soak

package vm

import (
	"path/filepath"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// TestPrograms runs OpenJDK, buildah and systemd in containers, on both versions of cgroups.
func TestPrograms(t *testing.T) {
	for _, version := range []string{"v1", "v2"} {
		t.Run(version, func(t *testing.T) {
			m := newContainersMachine(t, "-disposable")
			testenv.Fetched(t, "programs/complete")
			m.run(t, "cp", "-a", filepath.Join(m.cache, "../programs/root"), m.path("built"))
			m.run(t, "touch", m.path("tests/"+version))
			m.run(t, "go", "test", "-c", "-tags=soak,grpcnotrace", "-ldflags=-s -w", "-o", m.path("tests/containers.test"), "./scripts/containers")
			m.boot(t, `--- PASS: TestView`, `--- PASS: TestPrograms/systemd`, `containers 0`, `down after`)
		})
	}
}
