package shim

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// A forked process has no scheduler. A function with a stack check would hang it, but only in the rare
// case that the runtime had just asked the goroutine to yield. Go does not document which have none.
func TestRawSystemCallsHaveNoStackCheck(t *testing.T) {
	dir, err := exec.Command("go", "list", "-f", "{{.Dir}}", "syscall").Output()
	if err != nil {
		t.Fatal(err)
	}
	path := filepath.Join(strings.TrimSpace(string(dir)), "syscall_linux.go")
	file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ParseComments)
	if err != nil {
		t.Fatal(err)
	}
	var nosplit []string
	for _, declaration := range file.Decls {
		f, ok := declaration.(*ast.FuncDecl)
		if ok && f.Doc != nil && slices.ContainsFunc(f.Doc.List, func(c *ast.Comment) bool { return c.Text == "//go:nosplit" }) {
			nosplit = append(nosplit, f.Name.Name)
		}
	}
	for _, name := range []string{"RawSyscall", "RawSyscall6"} {
		if !slices.Contains(nosplit, name) {
			t.Errorf("%s does not mark %s as nosplit: check that perform and forkExec may still call it", path, name)
		}
	}
}
