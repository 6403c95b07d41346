package drbd

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

func TestLoopDeviceKnowsItsFile(t *testing.T) {
	testenv.Root(t)
	losetup := testenv.Program(t, "losetup")
	original, copied := filepath.Join(t.TempDir(), dataFile), filepath.Join(t.TempDir(), dataFile)
	for _, path := range []string{original, copied} {
		if err := os.WriteFile(path, make([]byte, blockSize), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	out, err := exec.Command(losetup, "--find", "--show", original).CombinedOutput()
	if err != nil {
		t.Skipf("no loop device: %v: %s", err, out)
	}
	loop := strings.TrimSpace(string(out))
	t.Cleanup(func() {
		if out, err := exec.Command(losetup, "--detach", loop).CombinedOutput(); err != nil {
			t.Errorf("detach %s: %v: %s", loop, err, out)
		}
	})
	for path, want := range map[string]bool{original: false, copied: true} {
		if got, err := usesOtherFile(loop, path); got != want || err != nil {
			t.Errorf("usesOtherFile(%s) = %v, %v, want %v", path, got, err, want)
		}
	}
}
