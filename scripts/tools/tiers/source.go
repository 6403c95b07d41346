package main

import (
	"crypto/sha256"
	"fmt"
	"go/ast"
	"go/build"
	"go/parser"
	"go/token"
	"os"
	"path"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// goPackage is what the source of one package says about its tests. Build tags are ignored, so the
// inputs of a test may be too many, but not too few.
type goPackage struct {
	dir                  string
	imports, testImports []string // directories of the project
	marks                marks
	tests                []*test
	// fixtures hashes the test files without their test functions: a change of one test reruns no other.
	fixtures [sha256.Size]byte
	// uses has an entry for each name that the test files declare. Methods are told apart only by name.
	uses map[string]usage
	// helperTexts are the strings in the other files, if the package helps tests instead of being shipped.
	helperTexts []string
}

// test is a top-level test or fuzz function.
type test struct {
	name, file string
	marks      marks
}

// usage is the identifiers and string literals in a declaration.
type usage struct {
	names, texts []string
	source       string // only of a test function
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
			packages[dir] = &goPackage{dir: dir, marks: marks{}, uses: map[string]usage{}}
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
	content, err := os.ReadFile(name)
	if err != nil {
		return err
	}
	source := string(content)
	isTest := strings.HasSuffix(name, "_test.go")
	isHelper := strings.HasPrefix(name, "scripts/") || strings.Contains(source, module+testenvDir)
	mode := parser.ImportsOnly
	if isTest || isHelper {
		mode = parser.ParseComments | parser.SkipObjectResolution
	}
	file, err := parser.ParseFile(token.NewFileSet(), name, source, mode)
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
		return p.readTests(name, file, source)
	}
	p.imports = append(p.imports, imports...)
	if isHelper && p.dir != testenvDir { // testenv names go and git, but reads nothing of the project
		p.helperTexts = append(p.helperTexts, usage{}.with(file).texts...)
	}
	return nil
}

func (p *goPackage) readTests(name string, file *ast.File, source string) error {
	text := func(from, to token.Pos) string { return source[from-file.FileStart : to-file.FileStart] }
	fixtures := ""
	next := file.FileStart
	documented := map[*ast.CommentGroup]*test{}
	for _, decl := range file.Decls {
		p.noteUses(decl)
		f, ok := decl.(*ast.FuncDecl)
		if !ok || f.Recv != nil || !testName.MatchString(f.Name.Name) || f.Name.Name == "TestMain" {
			continue
		}
		t := &test{name: f.Name.Name, file: name, marks: marks{}}
		if !t.compiledWith() && t.compiledWith("soak") {
			t.marks[markSoak] = nil
		}
		p.tests = append(p.tests, t)
		start := f.Pos()
		if f.Doc != nil {
			documented[f.Doc] = t
			start = f.Doc.Pos()
		}
		use := p.uses[t.name]
		use.source += text(f.Pos(), f.End())
		p.uses[t.name] = use
		fixtures += strings.TrimSpace(text(next, start))
		next = f.End()
	}
	fixtures += strings.TrimSpace(text(next, file.FileEnd))
	p.fixtures = sha256.Sum256(fmt.Append(nil, p.fixtures, name, fixtures))

	for _, comment := range file.Comments {
		into, allowed := p.marks, []mark{markBuilds}
		if t := documented[comment]; t != nil {
			into, allowed = t.marks, testMarks
		}
		if err := into.read(comment, allowed...); err != nil {
			return err
		}
	}
	return nil
}

func (p *goPackage) noteUses(decl ast.Decl) {
	switch decl := decl.(type) {
	case *ast.FuncDecl:
		p.uses[decl.Name.Name] = p.uses[decl.Name.Name].with(decl)
	case *ast.GenDecl:
		for _, spec := range decl.Specs {
			if value, ok := spec.(*ast.ValueSpec); ok {
				for _, name := range value.Names {
					p.uses[name.Name] = p.uses[name.Name].with(value)
				}
			}
		}
	}
}

func (u usage) with(within ast.Node) usage {
	for node := range ast.Preorder(within) {
		switch node := node.(type) {
		case *ast.Ident:
			u.names = append(u.names, node.Name)
		case *ast.BasicLit:
			if text, err := strconv.Unquote(node.Value); err == nil {
				u.texts = append(u.texts, text)
			}
		}
	}
	slices.Sort(u.names)
	u.names = slices.Compact(u.names)
	return u
}

// reach returns the string literals that a test can get to, and the source of the test functions among them.
func (p *goPackage) reach(t *test) (texts []string, source string) {
	seen := map[string]bool{}
	for queue := []string{t.name, "TestMain", "init"}; len(queue) > 0; queue = queue[1:] {
		use, declared := p.uses[queue[0]]
		if declared && !seen[queue[0]] {
			seen[queue[0]] = true
			queue = append(queue, use.names...)
			texts = append(texts, use.texts...)
			source += use.source
		}
	}
	return texts, source
}

// compiledWith says whether a build with these tags has the test.
func (t *test) compiledWith(tags ...string) bool {
	context := build.Default
	context.BuildTags = tags
	match, err := context.MatchFile(path.Split(t.file))
	return match || err != nil // the go command reports the error
}
