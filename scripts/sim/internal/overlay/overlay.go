// Package overlay makes the Go runtime deterministic, for one build. It edits copies of the
// installed standard library, and passes them to the -overlay flag of go build. Package rt is the
// interface to the result.
package overlay

import (
	"context"
	"embed"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strings"
)

//go:embed added
var added embed.FS

// Build compiles a main package with the deterministic runtime and the tag "simulation", and returns
// the program's path, which is in dir. The first build compiles every dependency again, so it writes
// the name of each compiled package to progress.
func Build(ctx context.Context, pkg, dir string, progress io.Writer) (string, error) {
	tool, err := NewTool(ctx, dir)
	if err != nil {
		return "", err
	}
	program := filepath.Join(dir, filepath.Base(pkg))
	cmd := tool.Command(ctx, "build", "-v", "-buildvcs=false", "-tags=grpcnotrace,simulation", "-ldflags=-w -checklinkname=0", "-o", program, pkg)
	cmd.Env, cmd.Stderr = append(cmd.Env, "CGO_ENABLED=0"), progress
	if err := cmd.Run(); err != nil {
		return "", fmt.Errorf("build %s: %w", pkg, err)
	}
	return program, nil
}

// Env is the whole environment of such a program. Post-quantum key exchange and resizing stacks would only cost CPU time.
var Env = []string{"GOMAXPROCS=1", "GOGC=off", "GODEBUG=tlsmlkem=0,adaptivestackstart=0,gcshrinkstackoff=1", "TZ=UTC"}

// write puts the edited files into dir, and returns the path of the overlay. The build cache goes by
// content, so dir may be temporary.
func write(goroot, dir string) (string, error) {
	files, err := patch(filepath.Join(goroot, "src"))
	if err != nil {
		return "", err
	}
	var overlay struct{ Replace map[string]string }
	overlay.Replace = map[string]string{}
	for path, text := range files {
		copied := filepath.Join(dir, strings.ReplaceAll(path, "/", "_"))
		if err := os.WriteFile(copied, []byte(text), 0o600); err != nil {
			return "", err
		}
		overlay.Replace[path] = copied
	}
	text, err := json.Marshal(overlay)
	if err != nil {
		return "", err
	}
	path := filepath.Join(dir, "overlay.json")
	return path, os.WriteFile(path, text, 0o600)
}

// patch returns the changed and added files, by absolute path.
func patch(src string) (map[string]string, error) {
	files := map[string]string{}
	for _, e := range edits {
		path := filepath.Join(src, e.file)
		if _, ok := files[path]; !ok {
			text, err := os.ReadFile(path)
			if err != nil {
				return nil, fmt.Errorf("read the Go source: %w", err)
			}
			files[path] = string(text)
		}
		if n := strings.Count(files[path], e.old); n != e.count {
			return nil, fmt.Errorf("%s has %q %d times, not %d: adapt scripts/sim/internal/overlay/edits.go to this version of Go", path, e.old, n, e.count)
		}
		files[path] = strings.ReplaceAll(files[path], e.old, e.new)
	}
	for pkg, name := range additions {
		text, err := added.ReadFile("added/" + name)
		if err != nil {
			return nil, err
		}
		files[filepath.Join(src, pkg, "simulation.go")] = string(text)
	}
	return files, nil
}
