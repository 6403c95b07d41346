package remove

import (
	"errors"
	"io"
	"runtime"
	"testing"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/release"
)

// A replacement of a lost machine leaves its volumes behind, so a missing archive must stop the command.
func TestMachineWithoutExecutorIsNotLost(t *testing.T) {
	otherArch := "arm64"
	if runtime.GOARCH == otherArch {
		otherArch = "amd64"
	}
	h := &machine.Host{Link: &machine.Link{Source: release.NewSource(t.TempDir())}}
	h.Err = h.SendExecutor(otherArch, func(io.Reader, int64) error {
		t.Error("a program was uploaded")
		return nil
	})
	var m removal
	if err := m.examine(t.Context(), h); !errors.Is(err, machine.ErrNoExecutor) {
		t.Errorf("the removal got %v, want %v", err, machine.ErrNoExecutor)
	}
}
