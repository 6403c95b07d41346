package main

import (
	"go/ast"
	"go/build/constraint"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

const root = "../../.."

// testsOf are the tests that go test finds in a package without any tag.
func testsOf(t *testing.T, pkg string) (names []string) {
	t.Helper()
	files, err := filepath.Glob(filepath.Join(root, filepath.FromSlash(pkg), "*_test.go"))
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range files {
		file, err := parser.ParseFile(token.NewFileSet(), path, nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			t.Fatal(err)
		}
		if hasBuildTag(file) {
			continue
		}
		for _, d := range file.Decls {
			if f, ok := d.(*ast.FuncDecl); ok && f.Recv == nil {
				names = append(names, f.Name.Name)
			}
		}
	}
	return names
}

func hasBuildTag(file *ast.File) bool {
	for _, group := range file.Comments {
		for _, c := range group.List {
			if c.Pos() < file.Package && constraint.IsGoBuild(c.Text) {
				return true
			}
		}
	}
	return false
}

// Each criterion names tests that exist and run, and what is said to be in
// scripts/soak is there.
func TestEachCriterionIsProven(t *testing.T) {
	soak, err := os.ReadFile(filepath.Join(root, "scripts", "soak"))
	if err != nil {
		t.Fatal(err)
	}
	before, declared := 0, map[string][]string{}
	for _, c := range criteria {
		if c.number <= before {
			t.Errorf("criterion %d comes after %d", c.number, before)
		}
		before = c.number
		if len(c.tests) == 0 {
			t.Errorf("criterion %d names no test", c.number)
		}
		for _, name := range c.tests {
			pkg, test, _ := strings.Cut(name, ".")
			if declared[pkg] == nil {
				declared[pkg] = testsOf(t, pkg)
			}
			if !slices.Contains(declared[pkg], test) {
				t.Errorf("criterion %d: there is no %s in a file without a build tag", c.number, name)
			}
			if !whole(everything, pkg) {
				t.Errorf("criterion %d: no tier runs %s", c.number, name)
			}
		}
		for _, name := range c.soak {
			if !strings.Contains(string(soak), "'^"+name+"$'") {
				t.Errorf("criterion %d: scripts/soak runs no %s", c.number, name)
			}
		}
	}
	for n := 1; n <= 24; n++ {
		if there := slices.ContainsFunc(criteria, func(c criterion) bool { return c.number == n }); there == (n == 21 || n == 22) {
			t.Errorf("criterion %d is in the list: %v", n, there)
		}
	}
}

// whole says whether the tiers run all tests of a package: one of them does, or another runs just what it skips.
func whole(tiers []tier, pkg string) bool {
	tiers = slices.DeleteFunc(slices.Clone(tiers), tier.short)
	runs := func(pattern string) bool {
		return slices.ContainsFunc(tiers, func(t tier) bool { return t.has(pkg) && t.flag("-run") == pattern && t.flag("-skip") == "" })
	}
	return slices.ContainsFunc(tiers, func(t tier) bool { return t.has(pkg) && t.flag("-run") == "" && runs(t.flag("-skip")) })
}

// A renamed test would silently leave the tier that names it.
func TestTiersNameTestsThatExist(t *testing.T) {
	for _, tier := range slices.Concat(ci, everything) {
		for _, name := range regexp.MustCompile(`Test\w+`).FindAllString(tier.flag("-run"), -1) {
			if !slices.Contains(testsOf(t, strings.TrimSuffix(tier.packages()[0], "/...")), name) {
				t.Errorf("tier %s: there is no %s", tier.name, name)
			}
		}
	}
}

func TestReleaseGateHasEveryPartOfSoak(t *testing.T) {
	script, err := os.ReadFile(filepath.Join(root, "scripts", "soak"))
	if err != nil {
		t.Fatal(err)
	}
	var want []string
	for _, m := range regexp.MustCompile(`(?m)^part_(\w+)\(\)`).FindAllStringSubmatch(string(script), -1) {
		want = append(want, m[1])
	}
	if !slices.Equal(soakParts, want) {
		t.Errorf("soakParts = %v, want %v", soakParts, want)
	}
}

// A package with tests that no tier runs whole is one with tests that nobody runs.
func TestEveryPackageIsInATier(t *testing.T) {
	cmd := exec.Command("go", "list", "-f", "{{if or .TestGoFiles .XTestGoFiles}}{{.ImportPath}}{{end}}", "./...")
	cmd.Dir = root
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	for _, path := range strings.Fields(string(out)) {
		// scripts/lint runs the rules.
		pkg := strings.TrimPrefix(path, module)
		if pkg != "scripts/tests/check" && !whole(everything, pkg) {
			t.Errorf("no tier runs all tests of %s", pkg)
		}
		if !slices.ContainsFunc(quick, func(t tier) bool { return t.has(pkg) }) {
			t.Errorf("make test leaves out %s", pkg)
		}
	}
}

// Pure planners are left out of the race tiers, because one goroutine cannot race.
func TestControllersWithGoroutinesRunUnderTheRaceDetector(t *testing.T) {
	goroutine := regexp.MustCompile(`(?m)^\s*go \S+\(|\.Go\(|\.AfterFunc\(`)
	err := fs.WalkDir(os.DirFS(root), "controllers", func(path string, _ fs.DirEntry, err error) error {
		pkg := filepath.Dir(path)
		raced := slices.ContainsFunc(everything, func(t tier) bool { return t.has(pkg) && t.races() })
		if err != nil || filepath.Ext(path) != ".go" || raced || len(testsOf(t, pkg)) == 0 {
			return err
		}
		text, err := os.ReadFile(filepath.Join(root, path))
		if goroutine.Match(text) {
			t.Errorf("%s starts goroutines: add ./%s to the race tier of the controllers in gates.go", path, pkg)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}
