package lifecycle

import (
	"bytes"
	"encoding/json"
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
)

// TestClientIsPortable type-checks sheepctl for the other systems of `make dist`. That takes
// seconds, and compiling it takes minutes.
//
//gate:slow
func TestClientIsPortable(t *testing.T) {
	t.Parallel()
	for _, system := range []string{"darwin", "windows"} {
		list := exec.Command("go", "list", "-deps", "-json=ImportPath,Dir,GoFiles,Module", "../../../cmd/sheepctl")
		list.Env, list.Stderr = append(os.Environ(), "CGO_ENABLED=0", "GOOS="+system), os.Stderr
		out, err := list.Output()
		must(t, err)
		checked, positions := packages{}, token.NewFileSet()
		for listed := json.NewDecoder(bytes.NewReader(out)); listed.More(); {
			var p struct {
				ImportPath, Dir string
				GoFiles         []string
				Module          struct{ Main bool }
			}
			must(t, listed.Decode(&p))
			var files []*ast.File
			for _, name := range p.GoFiles {
				file, err := parser.ParseFile(positions, filepath.Join(p.Dir, name), nil, parser.SkipObjectResolution)
				must(t, err)
				files = append(files, file)
			}
			config := types.Config{Importer: checked, IgnoreFuncBodies: !p.Module.Main, Error: func(err error) {
				if p.Module.Main {
					t.Errorf("%s: %v", system, err)
				}
			}}
			checked[p.ImportPath], _ = config.Check(p.ImportPath, positions, files, nil) // Error has the errors
			checked["unsafe"] = types.Unsafe
		}
	}
}

type packages map[string]*types.Package

func (p packages) Import(path string) (*types.Package, error) {
	for _, prefix := range []string{"", "vendor/"} { // the standard library vendors some
		if found := p[prefix+path]; found != nil {
			return found, nil
		}
	}
	return nil, fmt.Errorf("go list did not name %s", path)
}
