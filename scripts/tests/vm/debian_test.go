//go:build soak

package vm

import (
	"context"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// released is the commit of the last release, which the machine is upgraded from.
const released = "42360354"

// TestDebian boots a Debian with systemd three times from one disk. The checks are the scripts
// boot1 to boot3 in testdata/debian. The machine has no network device.
//
//gate:release kernels
func TestDebian(t *testing.T) {
	testenv.Root(t)
	testenv.History(t, released)
	m := newMachine(t, "testdata/debian/run")
	testenv.Fetched(t, "debian/complete")
	m.run(t, "scripts/tests/vm/testdata/debian/mkdisk", m.dir, filepath.Dir(m.cache), released)
	for i, options := range []string{"", "", "cgroup_disable=memory"} {
		m.bootDebian(t, fmt.Sprint("boot", i+1), options)
	}
}

// TestDebianInAPublicSubnet boots it once, for the script neighbours: WireGuard and outsiders, with ufw and firewalld.
//
//gate:release kernels
func TestDebianInAPublicSubnet(t *testing.T) {
	testenv.Root(t)
	testenv.History(t, released)
	m := newMachine(t, "testdata/debian/run")
	testenv.Fetched(t, "debian/complete")
	m.run(t, "scripts/tests/vm/testdata/debian/mkdisk", m.dir, filepath.Dir(m.cache), released)
	m.bootDebian(t, "neighbours", "")
}

func (m *machine) bootDebian(t *testing.T, script, options string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 40*time.Minute)
	defer cancel()
	qemu := m.qemu(ctx, "-smp", "1", "-m", "2000",
		"-drive", "if=none,id=root,format=raw,cache=unsafe,file="+m.path("disk"), "-device", "nvme,serial=root,drive=root",
		"-append", "root=/dev/nvme0n1 rw rootwait console=ttyS0 quiet loglevel=5 panic=-1 mitigations=off no_timer_check tsc=reliable systemd.setenv=SCRIPT="+script+" "+options)
	var console strings.Builder
	qemu.Stdout, qemu.Stderr = io.MultiWriter(&console, os.Stdout), os.Stderr
	if err := qemu.Run(); err != nil || !strings.Contains(console.String(), "machine: end of "+script) {
		t.Fatalf("%s did not finish: %v", script, err)
	}
	for line := range strings.Lines(console.String()) {
		// The second is what systemd prints when a process ignores its last SIGTERM.
		if strings.Contains(line, "machine: FAILED") || strings.Contains(line, "Waiting for process") {
			t.Errorf("%s: %s", script, strings.TrimSpace(line))
		}
	}
}
