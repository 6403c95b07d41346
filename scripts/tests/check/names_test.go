package check

import (
	"errors"
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// source is what the repository's Go files declare and say.
type source struct {
	in    map[string]map[string]bool // file -> what it declares: "Store", "Store.Apply"
	files map[string][]string        // the reverse
	named map[string]bool            // what the files declare, after their package's name: "podsource.Store.Apply"
	texts map[string]bool            // string constants
	all   string                     // of the programs: all their constants, one a line
}

// readSource parses every Go file but those that are generated.
func readSource(t *testing.T, root string) *source {
	t.Helper()
	s := &source{in: map[string]map[string]bool{}, files: map[string][]string{}, named: map[string]bool{}, texts: map[string]bool{}}
	var all strings.Builder
	err := filepath.WalkDir(root, func(path string, e fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case e.IsDir() && path != root && strings.HasPrefix(e.Name(), "."):
			return filepath.SkipDir
		case !strings.HasSuffix(path, ".go") || strings.HasPrefix(e.Name(), "zz_"):
			return nil
		}
		f, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		name, err := filepath.Rel(root, path)
		if err != nil {
			return err
		}
		s.in[name] = map[string]bool{}
		declared(f, func(what string) {
			s.named[strings.TrimSuffix(f.Name.Name, "_test")+"."+what] = true
			if !s.in[name][what] {
				s.in[name][what] = true
				s.files[what] = append(s.files[what], name)
			}
		})
		ast.Inspect(f, func(n ast.Node) bool {
			if lit, ok := n.(*ast.BasicLit); ok && lit.Kind == token.STRING {
				if text, err := strconv.Unquote(lit.Value); err == nil {
					s.texts[text] = true
					if !strings.HasSuffix(name, "_test.go") {
						all.WriteString(text + "\n")
					}
				}
			}
			return true
		})
		return nil
	})
	if err != nil {
		t.Fatal(err)
	}
	s.all = all.String()
	return s
}

// declared calls add for what a file declares: types, functions, values, and the
// methods and fields of types, which are named after them.
func declared(f *ast.File, add func(string)) {
	for _, d := range f.Decls {
		if fn, ok := d.(*ast.FuncDecl); ok {
			if fn.Recv != nil {
				add(receiver(fn.Recv.List[0].Type) + "." + fn.Name.Name)
			} else {
				add(fn.Name.Name)
			}
			continue
		}
		for _, spec := range d.(*ast.GenDecl).Specs {
			switch spec := spec.(type) {
			case *ast.ValueSpec:
				for _, n := range spec.Names {
					add(n.Name)
				}
			case *ast.TypeSpec:
				add(spec.Name.Name)
				var members *ast.FieldList
				switch typ := spec.Type.(type) {
				case *ast.StructType:
					members = typ.Fields
				case *ast.InterfaceType:
					members = typ.Methods
				default:
					continue
				}
				for _, m := range members.List {
					for _, n := range m.Names {
						add(spec.Name.Name + "." + n.Name)
					}
				}
			}
		}
	}
}

func receiver(e ast.Expr) string {
	switch e := e.(type) {
	case *ast.StarExpr:
		return receiver(e.X)
	case *ast.IndexExpr: // a generic type
		return receiver(e.X)
	case *ast.Ident:
		return e.Name
	}
	return ""
}

var (
	inline = regexp.MustCompile("`([^`\n]+)`")
	block  = regexp.MustCompile("(?ms)^```.*?^```$")
	// place is a line of a drawn path: "3  api/apiserver/write.go  Server.serveWrite".
	place = regexp.MustCompile(`^\W*(?:\d+\s+)?(\S+\.go)\s+([A-Za-z][\w.]*)`)
	// pair is the same in a sentence: "`write.go`: `Server.serveWrite`".
	pair = regexp.MustCompile("`(\\S+\\.go)`: `([\\w.]+)`")
	name = regexp.MustCompile(`^[A-Za-z_]\w*(\.[A-Za-z_]\w*)*$`)
)

// folderReadmes are the README.md files below the top-level one, by their folder.
func folderReadmes(t *testing.T) map[string]string {
	t.Helper()
	found := map[string]string{}
	files, err := filepath.Glob(filepath.Join("..", "..", "..", "*", "README.md"))
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range files {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		found[filepath.Base(filepath.Dir(file))] = string(text)
	}
	if len(found) == 0 {
		t.Fatal("no folder has a README.md")
	}
	return found
}

// designPages are the folders' READMEs and those beside single packages, by their directory.
// The pages of tools below cmd and scripts quote commands, and are left out.
func designPages(t *testing.T) map[string]string {
	t.Helper()
	found := folderReadmes(t)
	for pkg := range packages(t) {
		if strings.HasPrefix(pkg, "cmd/") || strings.HasPrefix(pkg, "scripts/") {
			continue
		}
		switch text, err := os.ReadFile(filepath.Join("..", "..", "..", pkg, "README.md")); {
		case err == nil:
			found[pkg] = string(text)
		case !errors.Is(err, fs.ErrNotExist):
			t.Fatal(err)
		}
	}
	return found
}

// What a folder's README sets in `code` is there: a file, something declared in
// Go (in the package that it names), a flag, a test, or a text that the programs
// use. In a drawn path each function is in the file beside it.
func TestFolderReadmesNameWhatExists(t *testing.T) {
	root := filepath.Join("..", "..", "..")
	s := readSource(t, root)
	for folder, text := range designPages(t) {
		places := 0
		for _, b := range block.FindAllString(text, -1) {
			for _, line := range strings.Split(b, "\n") {
				m := place.FindStringSubmatch(line)
				if m == nil {
					continue
				}
				places++
				if problem := s.misplaced(folder, m[1], m[2]); problem != "" {
					t.Errorf("%s/README.md: %s\n\t%s", folder, problem, strings.TrimSpace(line))
				}
			}
		}
		for _, m := range pair.FindAllStringSubmatch(text, -1) {
			if problem := s.misplaced(folder, m[1], m[2]); problem != "" {
				t.Errorf("%s/README.md: %s", folder, problem)
			}
		}
		words := inline.FindAllStringSubmatch(block.ReplaceAllString(text, ""), -1)
		if places+len(words) < 10 && !strings.Contains(folder, "/") {
			t.Errorf("%s/README.md: found %d names: the test looks at too little", folder, places+len(words))
		}
		for _, m := range words {
			if !s.knows(root, folder, m[1]) {
				t.Errorf("%s/README.md names `%s`, which is neither a file nor declared nor a text of the programs", folder, m[1])
			}
		}
	}
}

// misplaced says what is wrong with a function's place, or "".
func (s *source) misplaced(folder, file, what string) string {
	names, ok := s.in[file]
	if !ok {
		names, ok = s.in[filepath.Join(folder, file)]
	}
	switch {
	case ok && names[what]:
		return ""
	case len(s.files[what]) > 0:
		return what + " is not in " + file + " but in " + strings.Join(s.files[what], ", ")
	case !ok:
		return "there is no file " + file
	}
	return "there is no " + what
}

func (s *source) knows(root, folder, word string) bool {
	if strings.HasPrefix(word, "shepherd ") || strings.HasPrefix(word, "sheepctl ") || strings.HasPrefix(word, "make ") {
		return true // TestReadmeCommands runs them
	}
	if flag, ok := strings.CutPrefix(word, "--"); ok {
		flag, _, _ = strings.Cut(flag, "=")
		return s.texts[flag]
	}
	for _, dir := range []string{root, filepath.Join(root, folder)} {
		if found, err := filepath.Glob(filepath.Join(dir, word)); err == nil && len(found) > 0 {
			return true
		}
	}
	if !name.MatchString(word) {
		return strings.Contains(s.all, word)
	}
	return len(s.files[word]) > 0 || s.texts[word] || s.named[word]
}

// A name that begins with a package is known only in that package.
func TestANameNeedsItsPackage(t *testing.T) {
	root := filepath.Join("..", "..", "..")
	s := readSource(t, root)
	for pkg, want := range map[string]bool{"consensus": true, "cluster": false, "podsync": false} {
		for _, declaration := range []string{"Node", "Node.Heartbeat"} {
			word := pkg + "." + declaration
			if got := s.knows(root, "agent", word); got != want {
				t.Errorf("knows(%q) = %t, want %t", word, got, want)
			}
		}
	}
}

// Each row of scripts/assumptions.md names Go packages and tests that exist.
func TestAssumptionsNameWhatExists(t *testing.T) {
	root := filepath.Join("..", "..", "..")
	text, err := os.ReadFile(filepath.Join(root, "scripts", "assumptions.md"))
	if err != nil {
		t.Fatal(err)
	}
	s := readSource(t, root)
	all := packages(t)
	rows := regexp.MustCompile("(?m)^\\|([^|]*)\\|.*\\|( `[^|]*)\\|$").FindAllStringSubmatch(string(text), -1)
	if len(rows) < 20 {
		t.Fatalf("found %d rows: the test looks at too little", len(rows))
	}
	for _, row := range rows {
		for _, m := range inline.FindAllStringSubmatch(row[1], -1) {
			if _, exists := all[m[1]]; !exists {
				t.Errorf("scripts/assumptions.md names `%s`, which is no package", m[1])
			}
		}
		for _, m := range inline.FindAllStringSubmatch(row[2], -1) {
			if len(s.files[m[1]]) == 0 {
				t.Errorf("scripts/assumptions.md names `%s`, which is no test", m[1])
			}
		}
	}
}

// Each package below a folder has its line in the folder's README.
func TestFolderReadmesNameTheirPackages(t *testing.T) {
	texts := folderReadmes(t)
	for pkg := range packages(t) {
		folder, rest, below := strings.Cut(pkg, "/")
		text, ok := texts[folder]
		if !ok || !below || strings.Count(rest, "/") > 0 {
			continue
		}
		if !strings.Contains(text, "`"+rest+"`") {
			t.Errorf("%s/README.md says nothing about `%s`: give it a row in the table of packages", folder, rest)
		}
	}
}

// A word of the glossaries, which are the tables below "## Words", has one
// meaning and one place.
func TestWordsHaveOneMeaning(t *testing.T) {
	where := map[string][]string{}
	for folder, text := range folderReadmes(t) {
		_, words, ok := strings.Cut(text, "\n## Words\n")
		if !ok {
			t.Errorf("%s/README.md has no glossary below ## Words", folder)
		}
		words, _, _ = strings.Cut(words, "\n## ")
		for _, m := range regexp.MustCompile(`(?m)^\| ([^|]+) \|`).FindAllStringSubmatch(words, -1) {
			for _, word := range strings.Split(m[1], ", ") {
				if word != "word" && !strings.HasPrefix(word, "---") {
					where[word] = append(where[word], folder)
				}
			}
		}
	}
	for word, folders := range where {
		if len(folders) > 1 {
			slices.Sort(folders)
			t.Errorf("%q is explained %d times: in the README.md of %s", word, len(folders), strings.Join(folders, ", "))
		}
	}
}

// The README of the controllers has the package of each one in their list, beside its name.
func TestEveryControllerIsDescribed(t *testing.T) {
	root := filepath.Join("..", "..", "..", "controllers")
	list, err := os.ReadFile(filepath.Join(root, "controllers.go"))
	if err != nil {
		t.Fatal(err)
	}
	files, err := filepath.Glob(filepath.Join(root, "internal", "*", "*.go"))
	if err != nil {
		t.Fatal(err)
	}
	constructor := regexp.MustCompile(`(?s)\nfunc (\w*Controller)\(c \*config\.Config.*?Name: +"([^"]+)"`)
	text, found := folderReadmes(t)["controllers"], 0
	for _, file := range files {
		code, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		pkg := filepath.Base(filepath.Dir(file))
		for _, m := range constructor.FindAllStringSubmatch(string(code), -1) {
			found++
			if !strings.Contains(string(list), "\t"+pkg+"."+m[1]+"(") {
				t.Errorf("%s.%s is not in the list in controllers/controllers.go", pkg, m[1])
			}
			if cells := "| " + m[2] + " | `internal/" + pkg + "` |"; !strings.Contains(text, cells) {
				t.Errorf("controllers/README.md has no row with %s", cells)
			}
		}
	}
	if listed := strings.Count(string(list), "Controller(c"); found != listed || found < 7 {
		t.Errorf("found %d controllers, and the list has %d", found, listed)
	}
}
