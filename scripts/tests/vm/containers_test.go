package vm

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// TestViewWithVersion2 compares a container's view with that under runc, on cgroup v2.
//
//gate:release kernels
func TestViewWithVersion2(t *testing.T) {
	m := newContainersMachine(t, "-test.run=TestView/^(default|privileged)$") // soak runs all cases
	m.build(t, "containers.test", "./scripts/containers")
	m.boot(t, `--- PASS: TestView/default`, `--- PASS: TestView/privileged`, `containers 0`, `down after`)
}

// newContainersMachine has all that the tests of scripts/containers need, except their own program.
func newContainersMachine(t *testing.T, arguments string) *machine {
	m := newMachine(t, "testdata/containers")
	m.run(t, "go", "build", "-ldflags=-s -w", "-o", m.path("built"), "./cmd/shepherd-shim")
	copyFile(t, m.path("bin/busybox"), m.path("built/busybox"))
	m.copyProgram(t, testenv.Fetched(t, "runc"), "built")
	if err := os.WriteFile(m.path("tests/arguments"), []byte(arguments), 0o644); err != nil {
		t.Fatal(err)
	}
	return m
}

// copyProgram puts a program of scripts/setup into a directory of the machine, and its libraries into /lib.
func (m *machine) copyProgram(t *testing.T, program, dir string) {
	t.Helper()
	testenv.Program(t, "ldd")
	copyFile(t, program, m.path(filepath.Join(dir, filepath.Base(program))))
	ldd := exec.Command("ldd", program)
	ldd.Env = append(os.Environ(), "LD_LIBRARY_PATH="+filepath.Join(filepath.Dir(program), "lib"))
	libraries, err := ldd.Output()
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range regexp.MustCompile(`/\S+`).FindAllString(string(libraries), -1) {
		copyFile(t, path, m.path("lib/"+filepath.Base(path)))
	}
}
