package check

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// goPackage is a package of the project, with its test files.
type goPackage struct {
	imports, testImports []string
	tests                []*ast.File
}

// parsePackages reads all files, whatever their build tags.
func parsePackages(t *testing.T, positions *token.FileSet) map[string]*goPackage {
	t.Helper()
	all := map[string]*goPackage{}
	for name := range packages(t) {
		paths, err := filepath.Glob(filepath.Join("../../..", name, "*.go"))
		if err != nil {
			t.Fatal(err)
		}
		p := new(goPackage)
		all[module+name] = p
		for _, path := range paths {
			file, err := parser.ParseFile(positions, path, nil, parser.SkipObjectResolution)
			if err != nil {
				t.Fatal(err)
			}
			imports := &p.imports
			if strings.HasSuffix(path, "_test.go") {
				p.tests = append(p.tests, file)
				imports = &p.testImports
			}
			for _, spec := range file.Imports {
				*imports = append(*imports, stringLiterals(spec)...)
			}
		}
	}
	return all
}

func stringLiterals(within ast.Node) (texts []string) {
	for node := range ast.Preorder(within) {
		if literal, ok := node.(*ast.BasicLit); ok && literal.Kind == token.STRING {
			text, _ := strconv.Unquote(literal.Value) // the parser has accepted it
			texts = append(texts, text)
		}
	}
	return texts
}

// Package testenv hides undeclared programs by replacing PATH. These are the ways around that.
func TestNoTestRunsUndeclaredPrograms(t *testing.T) {
	positions := token.NewFileSet()
	all := parsePackages(t, positions)
	for name, p := range all {
		if len(p.tests) == 0 {
			continue
		}
		linked := map[string]bool{}
		for queue := append([]string{name}, p.testImports...); len(queue) > 0; queue = queue[1:] {
			if next := all[queue[0]]; next != nil && !linked[queue[0]] {
				queue = append(queue, next.imports...)
			}
			linked[queue[0]] = true
		}
		runsPrograms := linked["os/exec"] || linked["k8s.io/kubectl/pkg/cmd/util"]
		if runsPrograms && !linked[module+"scripts/testenv"] {
			t.Errorf("the tests of %s can run any program: add `import _ %q` to one of their files",
				strings.TrimPrefix(name, module), module+"scripts/testenv")
		}
		for call, problem := range undeclaredPrograms(p.tests) {
			t.Errorf("%s: %s: use testenv.Program", positions.Position(call), problem)
		}
	}
}

var systemDirectory = regexp.MustCompile(`(^|:)(/usr)?(/local)?/s?bin\b`)

// undeclaredPrograms also finds plain omissions, which a slow test would show only much later.
func undeclaredPrograms(files []*ast.File) map[token.Pos]string {
	problems := map[token.Pos]string{}
	started := map[token.Pos]ast.Expr{}
	var declared []string
	for _, file := range files {
		for node := range ast.Preorder(file) {
			call, ok := node.(*ast.CallExpr)
			if !ok {
				continue
			}
			switch types.ExprString(call.Fun) {
			case "testenv.Program", "testenv.Programs":
				declared = append(declared, stringLiterals(call)...)
			case "testenv.History":
				declared = append(declared, "git")
			case "exec.Command", "os.StartProcess", "syscall.Exec", "syscall.ForkExec", "unix.Exec":
				started[call.Pos()] = call.Args[0]
			case "exec.CommandContext":
				started[call.Pos()] = call.Args[1]
			case "exec.LookPath":
				problems[call.Pos()] = "it looks for a program that PATH may hide"
			case "t.Setenv", "b.Setenv", "os.Setenv":
				texts := stringLiterals(call)
				if slices.Contains(texts, "PATH") && slices.ContainsFunc(texts, systemDirectory.MatchString) {
					problems[call.Pos()] = "it adds the machine's programs to PATH"
				}
			}
		}
	}
	for call, program := range started {
		if _, ok := program.(*ast.BasicLit); !ok {
			continue
		}
		switch name := stringLiterals(program)[0]; {
		case systemDirectory.MatchString(name) && name != "/bin/sh":
			problems[call] = "it runs " + name + " by its path"
		case strings.Contains(name, "/"), slices.Contains(declared, name):
		case exec.Command(name).Err != nil: // this test's own PATH has the basic programs
			problems[call] = "it runs " + name + ", which no test of its package declares"
		}
	}
	return problems
}

func TestUndeclaredProgramsAreFound(t *testing.T) {
	for code, want := range map[string]int{
		`exec.Command("sh")`: 0,
		`testenv.Programs(t, "ip", "git"); exec.Command("git")`: 0,
		`exec.Command("git")`:                       1,
		`exec.CommandContext(ctx, "/usr/sbin/nft")`: 1,
		`exec.LookPath("gcc")`:                      1,
		`t.Setenv("PATH", dir+":/usr/bin")`:         1,
	} {
		file, err := parser.ParseFile(token.NewFileSet(), "", "package p; func f() {"+code+"}", 0)
		if err != nil {
			t.Fatal(err)
		}
		if got := undeclaredPrograms([]*ast.File{file}); len(got) != want {
			t.Errorf("%s: got %v, want %d problems", code, got, want)
		}
	}
}
