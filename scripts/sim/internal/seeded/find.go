package seeded

import (
	"go/ast"
	"go/parser"
	"go/token"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
)

const startsBubble = "synctest.Test"

var testName = regexp.MustCompile(`^(Test|Fuzz|Example)($|[^a-z])`)

// findTests returns the tests in dir that start a bubble, themselves or through a function of the test
// files, and the other tests. Functions are told apart only by name.
func findTests(dir string) (bubbles, others []string, err error) {
	paths, err := filepath.Glob(filepath.Join(dir, "*_test.go"))
	if err != nil {
		return nil, nil, err
	}
	users := map[string][]string{} // the functions that mention a name
	tests := map[string]bool{}
	for _, path := range paths {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			return nil, nil, err
		}
		for _, decl := range file.Decls {
			f, ok := decl.(*ast.FuncDecl)
			if !ok || f.Body == nil {
				continue
			}
			if name := f.Name.Name; f.Recv == nil && testName.MatchString(name) && name != "TestMain" {
				tests[name] = true
			}
			for _, name := range mentions(f.Body) {
				users[name] = append(users[name], f.Name.Name)
			}
		}
	}
	reaches := map[string]bool{}
	for queue := users[startsBubble]; len(queue) > 0; queue = queue[1:] {
		if name := queue[0]; !reaches[name] {
			reaches[name], queue = true, append(queue, users[name]...)
		}
	}
	for _, name := range slices.Sorted(maps.Keys(tests)) {
		if reaches[name] {
			bubbles = append(bubbles, name)
		} else {
			others = append(others, name)
		}
	}
	return bubbles, others, nil
}

// mentions returns the identifiers in a function's body, the qualified ones also with their qualifier.
func mentions(body *ast.BlockStmt) (names []string) {
	for node := range ast.Preorder(body) {
		switch node := node.(type) {
		case *ast.Ident:
			names = append(names, node.Name)
		case *ast.SelectorExpr:
			if qualifier, ok := node.X.(*ast.Ident); ok {
				names = append(names, qualifier.Name+"."+node.Sel.Name)
			}
		}
	}
	return names
}
