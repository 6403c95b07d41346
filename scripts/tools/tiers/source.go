package main

import (
	"fmt"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"path"
	"regexp"
	"strings"
)

// goPackage is what the source of one package says about its tests, whatever its build tags.
type goPackage struct {
	dir                  string
	imports, testImports []string // directories of the project
	tests                []*test
	setsUp               bool // a test file has TestMain or init
}

// test is a top-level test or fuzz function.
type test struct {
	name, file string
	marks      marks
}

const testenvDir = "scripts/testenv"

var testName = regexp.MustCompile(`^(Test|Fuzz)($|[^a-z])`)

// readPackages parses the packages of the main module.
func readPackages(files *tree) (map[string]*goPackage, error) {
	packages := map[string]*goPackage{}
	for _, file := range files.paths {
		if path.Ext(file) != ".go" || !inMainModule(files, file) {
			continue
		}
		dir := path.Dir(file)
		if packages[dir] == nil {
			packages[dir] = &goPackage{dir: dir}
		}
		if err := packages[dir].read(file); err != nil {
			return nil, fmt.Errorf("read %s: %w", file, err)
		}
	}
	return packages, nil
}

// inMainModule follows the go command's rules for "./...".
func inMainModule(files *tree, file string) bool {
	for ; file != "."; file = path.Dir(file) {
		name := path.Base(file)
		if name == "testdata" || name[0] == '.' || name[0] == '_' || files.stamps[file+"/go.mod"] != "" {
			return false
		}
	}
	return true
}

func (p *goPackage) read(name string) error {
	isTest := strings.HasSuffix(name, "_test.go")
	mode := parser.ImportsOnly
	if isTest {
		mode = parser.ParseComments | parser.SkipObjectResolution
	}
	file, err := parser.ParseFile(token.NewFileSet(), name, nil, mode)
	if err != nil {
		return err
	}
	var imports []string
	for _, spec := range file.Imports {
		if dir, ours := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), module); ours {
			imports = append(imports, dir)
		}
	}
	if isTest {
		p.testImports = append(p.testImports, imports...)
		return p.readTests(name, file)
	}
	p.imports = append(p.imports, imports...)
	return nil
}

func (p *goPackage) readTests(name string, file *ast.File) error {
	documented := map[*ast.CommentGroup]marks{}
	for _, decl := range file.Decls {
		f, ok := decl.(*ast.FuncDecl)
		if !ok || f.Recv != nil {
			continue
		}
		if f.Name.Name == "TestMain" || f.Name.Name == "init" {
			p.setsUp = true
		} else if testName.MatchString(f.Name.Name) {
			t := &test{name: f.Name.Name, file: name, marks: marks{}}
			if !t.compiledWith() && t.compiledWith("soak") {
				t.marks[markSoak] = nil
			}
			p.tests = append(p.tests, t)
			documented[f.Doc] = t.marks
		}
	}
	for _, comment := range file.Comments {
		if err := documented[comment].read(comment); err != nil {
			return err
		}
	}
	return nil
}

// compiledWith says whether a build with these tags has the test.
func (t *test) compiledWith(tags ...string) bool {
	context := build.Default
	context.BuildTags = tags
	match, err := context.MatchFile(path.Split(t.file))
	return match || err != nil // the go command reports the error
}
