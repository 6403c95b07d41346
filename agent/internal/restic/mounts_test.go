package restic

import (
	"os"
	"os/exec"
	"runtime"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

func init() { runtime.LockOSThread() } // as in the agent, no other goroutine gets the main thread

func TestResticWritesOnlyToItsDirectory(t *testing.T) {
	testenv.Root(t)
	own, other := t.TempDir(), t.TempDir()
	var out strings.Builder
	cmd := exec.Command("sh", "-c", `echo data >file; ln -s "$1" link; echo x >link/escaped; mknod null c 1 3; echo x >null`, "sh", other)
	cmd.Dir, cmd.Stdout, cmd.Stderr, cmd.Env = own, &out, &out, []string{"PATH=" + os.Getenv("PATH")}
	err := runConfined(cmd, true, func(int) error { return nil })
	if err == nil || !strings.Contains(out.String(), "Read-only file system") || !strings.Contains(out.String(), "Permission denied") {
		t.Errorf("error = %v with %q, want a refusal of the symlink and of the device", err, out.String())
	}
	if data, err := os.ReadFile(own + "/file"); string(data) != "data\n" {
		t.Errorf("its own file = %q, %v", data, err)
	}
	if err := os.WriteFile(other+"/later", nil, 0o600); err != nil {
		t.Errorf("the caller's view has changed: %v", err)
	}
}
