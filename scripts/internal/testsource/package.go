// Package testsource tells from the source of a package what each of its tests may do.
//
// A test reaches the declarations that it mentions, and those that they mention. Declarations are told apart
// only by name, so a test may seem to reach more than it does.
package testsource

import (
	"go/ast"
	"go/parser"
	"go/token"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
)

// Package is the declarations of one directory, whatever their build tags.
type Package struct {
	declarations []declaration
}

// declaration is a function, a method, or one entry of a declaration of types, variables or constants.
type declaration struct {
	names []string
	text  string
	// mentions has its identifiers, and the qualified ones also as "time.Sleep" and "time.".
	// The syntax of goroutines and channels appears as the keywords "go" and "chan".
	mentions   []string
	inTestFile bool
	isTest     bool
}

var testName = regexp.MustCompile(`^(Test|Fuzz|Example)($|[^a-z])`)

// Read parses the Go files of a directory.
func Read(dir string) (*Package, error) {
	paths, err := filepath.Glob(filepath.Join(dir, "*.go"))
	if err != nil {
		return nil, err
	}
	p := &Package{}
	for _, path := range paths {
		source, err := os.ReadFile(path)
		if err != nil {
			return nil, err
		}
		declarations, err := parse(path, source)
		if err != nil {
			return nil, err
		}
		p.declarations = append(p.declarations, declarations...)
	}
	return p, nil
}

func parse(path string, source []byte) ([]declaration, error) {
	files := token.NewFileSet()
	file, err := parser.ParseFile(files, path, source, parser.SkipObjectResolution)
	if err != nil {
		return nil, err
	}
	var declarations []declaration
	for _, node := range topLevel(file) {
		start, end := files.Position(node.Pos()).Offset, files.Position(node.End()).Offset
		d := declaration{
			names:      declaredNames(node),
			text:       string(source[start:end]),
			mentions:   mentions(node),
			inTestFile: strings.HasSuffix(path, "_test.go"),
		}
		if f, ok := node.(*ast.FuncDecl); ok && d.inTestFile && f.Recv == nil {
			d.isTest = testName.MatchString(f.Name.Name) && f.Name.Name != "TestMain"
		}
		declarations = append(declarations, d)
	}
	return declarations, nil
}

func topLevel(file *ast.File) (nodes []ast.Node) {
	for _, decl := range file.Decls {
		group, ok := decl.(*ast.GenDecl)
		if !ok {
			nodes = append(nodes, decl)
			continue
		}
		for _, spec := range group.Specs {
			nodes = append(nodes, spec)
		}
	}
	return nodes
}

func declaredNames(node ast.Node) (names []string) {
	switch node := node.(type) {
	case *ast.FuncDecl:
		names = append(names, node.Name.Name)
	case *ast.TypeSpec:
		names = append(names, node.Name.Name)
	case *ast.ValueSpec:
		for _, name := range node.Names {
			names = append(names, name.Name)
		}
	}
	return slices.DeleteFunc(names, func(name string) bool { return name == "_" })
}

func mentions(root ast.Node) (names []string) {
	for node := range ast.Preorder(root) {
		switch node := node.(type) {
		case *ast.Ident:
			names = append(names, node.Name)
		case *ast.SelectorExpr:
			if qualifier, ok := node.X.(*ast.Ident); ok {
				names = append(names, qualifier.Name+".", qualifier.Name+"."+node.Sel.Name)
			}
		case *ast.GoStmt:
			names = append(names, "go")
		case *ast.ChanType, *ast.SelectStmt, *ast.SendStmt:
			names = append(names, "chan")
		case *ast.UnaryExpr:
			if node.Op == token.ARROW {
				names = append(names, "chan")
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

// testsReaching returns the sorted names of the tests that reach a declaration for which wanted is true.
func (p *Package) testsReaching(wanted func(*declaration) bool) []string {
	users := map[string][]*declaration{}
	var queue []*declaration
	for i := range p.declarations {
		d := &p.declarations[i]
		for _, name := range d.mentions {
			users[name] = append(users[name], d)
		}
		if wanted(d) {
			queue = append(queue, d)
		}
	}
	var tests []string
	seen := map[*declaration]bool{}
	for ; len(queue) > 0; queue = queue[1:] {
		d := queue[0]
		if seen[d] {
			continue
		}
		seen[d] = true
		if d.isTest {
			tests = append(tests, d.names...)
		}
		for _, name := range d.names {
			for _, user := range users[name] {
				if user.inTestFile || !d.inTestFile { // the product cannot use a test file's names
					queue = append(queue, user)
				}
			}
		}
	}
	slices.Sort(tests)
	return slices.Compact(tests)
}
