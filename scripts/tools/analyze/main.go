// Command analyze runs the analyzers of go vet and of staticcheck over the modules
// in directories, tests included, and fails when they find something.
//
// Both tools read the source of every package that the module depends on, too:
// for this one, whose programs link much of Kubernetes, that takes longer than
// most of its tests. This one takes their types from the build cache. What is not
// found without them: calls of printf-like functions of other modules, and code
// after calls of theirs that never return.
package main

import (
	"fmt"
	"go/token"
	"maps"
	"os"
	"slices"
	"strings"

	"golang.org/x/tools/go/analysis"
	"golang.org/x/tools/go/analysis/checker"
	"golang.org/x/tools/go/analysis/suite/vet"
	"golang.org/x/tools/go/packages"
	"honnef.co/go/tools/analysis/lint"
	"honnef.co/go/tools/simple"
	"honnef.co/go/tools/staticcheck"
	"honnef.co/go/tools/stylecheck"
	"honnef.co/go/tools/unused"
)

// left out: deprecated fields of the Kubernetes API are honoured on the wire all
// the same, and some messages are Kubernetes' own sentences.
var left = []string{"SA1019", "ST1005"}

func main() {
	clean := true
	for _, dir := range os.Args[1:] {
		found, err := analyze(dir)
		if err != nil {
			fmt.Fprintln(os.Stderr, "analyze:", err)
			os.Exit(2)
		}
		for _, f := range found {
			fmt.Println(f)
		}
		clean = clean && len(found) == 0
	}
	if !clean {
		os.Exit(1)
	}
}

// analyzers are those of both tools, and the names of those whose finding counts
// only if it is one with and without the package's tests.
func analyzers() (list []*analysis.Analyzer, always map[string]bool) {
	list, always = slices.Clone(vet.Suite), make(map[string]bool)
	for _, a := range slices.Concat(staticcheck.Analyzers, simple.Analyzers, stylecheck.Analyzers, []*lint.Analyzer{unused.Analyzer}) {
		if !a.Doc.NonDefault && !slices.Contains(left, a.Analyzer.Name) {
			list = append(list, a.Analyzer)
			always[a.Analyzer.Name] = a.Doc.MergeIf == lint.MergeIfAll
		}
	}
	return list, always
}

func analyze(dir string) (found []string, err error) {
	tags := []string{"-tags=grpcnotrace,soak"} // nothing else in CI compiles the soak tests
	pkgs, err := packages.Load(&packages.Config{Mode: packages.LoadSyntax | packages.NeedModule, Dir: dir, Tests: true, BuildFlags: tags}, "./...")
	if err != nil {
		return nil, err
	}
	if packages.PrintErrors(pkgs) > 0 {
		return nil, fmt.Errorf("%s does not compile", dir)
	}
	read := make(map[*packages.Package]bool)
	for _, p := range pkgs {
		read[p] = true
	}
	variants := make(map[string]int) // of the package that a file is in: with its tests and without
	for _, p := range pkgs {
		maps.DeleteFunc(p.Imports, func(_ string, dep *packages.Package) bool { return !read[dep] })
		for _, f := range p.CompiledGoFiles {
			variants[f]++
		}
	}
	list, always := analyzers()
	graph, err := checker.Analyze(list, pkgs, nil)
	if err != nil {
		return nil, err
	}
	type finding struct {
		at        token.Position
		name, say string
	}
	times, used := make(map[finding]int), make(map[token.Position]bool)
	for _, root := range graph.Roots {
		if root.Err != nil {
			return nil, fmt.Errorf("%v: %w", root, root.Err)
		}
		for _, d := range root.Diagnostics {
			times[finding{root.Package.Fset.Position(d.Pos), root.Analyzer.Name, d.Message}]++
		}
		if r, ok := root.Result.(unused.Result); ok {
			for _, o := range r.Used {
				used[o.Position] = true
			}
			for _, o := range r.Unused {
				times[finding{o.Position, root.Analyzer.Name, fmt.Sprintf("%s %s is unused", o.Kind, o.Name)}]++
			}
		}
	}
	for f, n := range times {
		generated := strings.Contains(f.at.Filename, "/openapi/") || !strings.HasSuffix(f.at.Filename, ".go")
		if generated || used[f.at] && f.name == unused.Analyzer.Analyzer.Name || always[f.name] && n < variants[f.at.Filename] {
			continue
		}
		found = append(found, fmt.Sprintf("%s: %s (%s)", f.at, f.say, f.name))
	}
	slices.Sort(found)
	return found, nil
}
