package vm

import (
	"testing"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// TestConfinement boots a machine with AppArmor and cgroup v2. It runs the runtime's tests of user
// namespaces, seccomp and groups, and pods with AppArmor profiles through the API.
//
//gate:release kernels
func TestConfinement(t *testing.T) {
	m := newMachine(t, "testdata/security")
	m.copyProgram(t, testenv.Fetched(t, "apparmor_parser"), "bin")
	m.build(t, "runtime.test", "./agent/runtime")
	m.run(t, "scripts/programs", m.path("bin"))
	m.run(t, "env", "-C", "agent/runtime", "RUNTIME_TEST_BUILT="+m.path("built"), m.path("tests/runtime.test"), "-test.run=^$")
	m.run(t, "go", "run", "./scripts/tools/mkimage", "-o", m.path("tests/guest.tar"), "-ref", "vm/guest:1", m.path("built/layer/guest"))
	m.run(t, "mkfs.ext4", "-q", "-d", m.path("built"), m.path("tests/disk"), "32M")
	copyFile(t, "testdata/security.yaml", m.path("tests/security.yaml"))
	m.boot(t, `runtime 0, 5 passed`,
		`waits .*CreateContainerError.*AppArmor profile "own": it is not loaded`,
		`default shepherd-default \(enforce\) <nil> permission denied $`,
		`annotated own \(enforce\) permission denied $`,
		`unconfined unconfined <nil> <nil> $`,
		`unnamed shepherd-default \(enforce\) $`,
		`privileged unconfined $`,
		`exec own \(enforce\) permission denied own \(enforce\) $`,
		`users .*(UserNamespaces|created)`, `down after`)
}
