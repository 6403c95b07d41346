package overlay

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

// version is the Go release whose source the edits match. A seed gives the same run only with the same runtime.
const version = "go1.26.8"

// ErrVersion is returned if the go command has another version.
var ErrVersion = errors.New("the deterministic runtime needs " + version)

// checkVersion returns [ErrVersion] unless the go command has the pinned version.
func checkVersion(ctx context.Context) error {
	out, err := exec.CommandContext(ctx, "go", "env", "GOVERSION").Output()
	if err != nil {
		return fmt.Errorf("go env: %w", err)
	}
	if have := strings.TrimSpace(string(out)); have != version {
		return fmt.Errorf("%w, and this is %s: set GOTOOLCHAIN=%s", ErrVersion, have, version)
	}
	return nil
}

// Require skips a test that compiles the deterministic runtime, under -short or with another version of Go.
func Require(t testing.TB) {
	t.Helper()
	testenv.Long(t)
	switch err := checkVersion(t.Context()); {
	case errors.Is(err, ErrVersion):
		t.Skip(err)
	case err != nil:
		t.Fatal(err)
	}
}

// Tool is the go command. The zero value uses the ordinary runtime.
type Tool struct {
	flags, env []string
	path       string
}

// NewTool returns the go command with the deterministic runtime. It keeps its files in dir.
func NewTool(ctx context.Context, dir string) (Tool, error) {
	if err := checkVersion(ctx); err != nil {
		return Tool{}, err
	}
	out, err := exec.CommandContext(ctx, "go", "env", "GOROOT", "GOMODCACHE").Output()
	if err != nil {
		return Tool{}, fmt.Errorf("go env: %w", err)
	}
	var tool Tool
	goroot, modules, _ := strings.Cut(strings.TrimSpace(string(out)), "\n")
	// A downloaded toolchain is in the module cache, where Go refuses overlays. A link gives it another path.
	if modules != "" && strings.HasPrefix(goroot, modules+string(filepath.Separator)) {
		link := filepath.Join(dir, "goroot")
		if err := os.Symlink(goroot, link); err != nil {
			return Tool{}, err
		}
		goroot, tool.path, tool.env = link, filepath.Join(link, "bin", "go"), []string{"GOROOT=" + link, "GOTOOLCHAIN=local"}
	}
	overlay, err := write(goroot, dir)
	tool.flags = []string{"-overlay=" + overlay}
	return tool, err
}

// Command returns a subcommand that compiles. It has the flags of all other builds, so they share the build cache.
func (t Tool) Command(ctx context.Context, subcommand string, args ...string) *exec.Cmd {
	args = slices.Concat([]string{subcommand, "-trimpath", "-tags=grpcnotrace"}, t.flags, args)
	cmd := exec.CommandContext(ctx, cmp.Or(t.path, "go"), args...)
	cmd.Env = append(os.Environ(), t.env...)
	// An interrupted go removes its temporary files.
	cmd.Cancel, cmd.WaitDelay = func() error { return cmd.Process.Signal(os.Interrupt) }, time.Minute
	return cmd
}
