package overlay

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/shepherd-project/shepherd/scripts/internal/goversion"
)

// ErrVersion is returned if the go command cannot switch to the pinned version. The edits match only the source
// of that version, and a seed gives the same run only with the same runtime.
var ErrVersion = errors.New("the deterministic runtime needs " + goversion.Pinned())

// findToolchain returns the directory of the pinned version, and that of the module cache.
// The go command downloads the version if it has another one.
func findToolchain(ctx context.Context) (goroot, modules string, err error) {
	cmd := exec.CommandContext(ctx, "go", "env", "-json", "GOVERSION", "GOROOT", "GOMODCACHE")
	cmd.Env = append(os.Environ(), "GOTOOLCHAIN="+goversion.Pinned())
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	out, err := cmd.Output()
	if err != nil {
		return "", "", versionError(cmp.Or(strings.TrimSpace(stderr.String()), err.Error()))
	}
	var env struct{ GOVERSION, GOROOT, GOMODCACHE string }
	if err := json.Unmarshal(out, &env); err != nil {
		return "", "", fmt.Errorf("read the output of go env: %w", err)
	}
	if env.GOVERSION != goversion.Pinned() {
		return "", "", versionError("it is " + env.GOVERSION)
	}
	return env.GOROOT, env.GOMODCACHE, nil
}

func versionError(cause string) error {
	return fmt.Errorf("%w, and the go command cannot switch to that version (%s): let it reach a module proxy, "+
		"or install %s from https://go.dev/dl and put it first in PATH", ErrVersion, cause, goversion.Pinned())
}

// Tool is the go command. The zero value uses the ordinary runtime.
type Tool struct {
	flags, env []string
	path       string
}

// NewTool returns the go command with the deterministic runtime. It keeps its files in dir.
func NewTool(ctx context.Context, dir string) (Tool, error) {
	goroot, modules, err := findToolchain(ctx)
	if err != nil {
		return Tool{}, err
	}
	// A downloaded toolchain is in the module cache, where Go refuses overlays. A link gives it another path.
	if modules != "" && strings.HasPrefix(goroot, modules+string(filepath.Separator)) {
		link := filepath.Join(dir, "goroot")
		if err := os.Symlink(goroot, link); err != nil {
			return Tool{}, err
		}
		goroot = link
	}
	overlay, err := write(goroot, dir)
	return Tool{
		path:  filepath.Join(goroot, "bin", "go"),
		flags: []string{"-overlay=" + overlay},
		env:   []string{"GOROOT=" + goroot, "GOTOOLCHAIN=local"},
	}, err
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
