package main

import (
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
)

const runnerDir = "scripts/tools/tiers/"

// project is what the tests depend on. A test may read any file and run any program, so every
// result depends on all of it.
type project struct {
	files    *tree
	packages map[string]*goPackage
	machine  string // a hash of readMachine
}

// readProject reads the current directory.
func readProject() (*project, error) {
	files, err := readTree()
	if err != nil {
		return nil, err
	}
	packages, err := readPackages(files)
	if err != nil {
		return nil, err
	}
	machine, err := readMachine()
	if err != nil {
		return nil, err
	}
	return &project{files: files, packages: packages, machine: hash(machine)}, nil
}

// key is the name under which a result is recorded. Tiers with the same flags share results.
func (p *project) key(t tier, pkg, test string) string {
	return hash(p.files.sum, p.machine, t.flags, t.variant().env(), t.fresh, t.seeded(), pkg, test)
}

func hash(values ...any) string {
	sum := sha256.Sum256(fmt.Appendln(nil, values...))
	return fmt.Sprintf("%x", sum[:16])
}

// readMachine describes the platform, the programs, the downloads and the environment.
func readMachine() ([]string, error) {
	top, err := os.Getwd()
	if err != nil {
		return nil, err
	}
	kernel, _ := os.ReadFile("/proc/sys/kernel/osrelease") // other systems have none
	platform := fmt.Sprintln(runtime.Version(), runtime.GOARCH, string(kernel), os.Geteuid())
	return slices.Concat([]string{platform}, programs(), downloads(), environment(top)), nil
}

// programs describes the files in PATH, and where else testenv looks for programs.
func programs() (states []string) {
	cache, _ := cacheDir() // if there is none, it is not in PATH
	for _, dir := range append(filepath.SplitList(os.Getenv("PATH")), "/usr/sbin", "/sbin") {
		if dir == cache {
			continue // downloads describes it
		}
		entries, _ := os.ReadDir(dir) // PATH may name directories that do not exist
		for _, entry := range entries {
			states = append(states, entry.Name()+" "+stamp(filepath.Join(dir, entry.Name())))
		}
	}
	return states
}

// writtenByTests matches the paths in the cache directory that scripts/setup has not fetched.
var writtenByTests = regexp.MustCompile(`^(built|earlier|path|year-pairs|` + recordFile + `|` + verdictFile + `)\b|lock$`)

// downloads describes two levels of the cache directory. That reaches the file "complete" of each large download.
func downloads() (states []string) {
	cache, err := cacheDir()
	if err != nil {
		return nil // scripts/setup has no directory either
	}
	for _, pattern := range []string{"*", "*/*"} {
		names, _ := fs.Glob(os.DirFS(cache), pattern) // the patterns are good
		for _, name := range slices.DeleteFunc(names, writtenByTests.MatchString) {
			states = append(states, name+" "+stamp(filepath.Join(cache, name)))
		}
	}
	return states
}

// sessionVariable matches the variables that only tell one shell, terminal or run of make from another.
var sessionVariable = regexp.MustCompile(
	`^(_|PATH|PWD|OLDPWD|SHLVL|MAKE\w+|MFLAGS|TESTFLAGS|COLUMNS|LINES|WINDOWID|(SSH|SUDO|TERM|TMUX|XDG_SESSION)\w*)=`)

// environment returns the other variables. It removes the project's directory from their values,
// so that a pass also counts in another checkout.
func environment(top string) (variables []string) {
	for _, variable := range slices.DeleteFunc(os.Environ(), sessionVariable.MatchString) {
		variables = append(variables, strings.ReplaceAll(variable, top, ""))
	}
	slices.Sort(variables)
	return variables
}

// goCaches says whether Go's test cache sees all that a package's tests depend on.
//
// That cache knows the test binary, and the files and variables that it reads while tests run. It misses
// what another program reads, and what is read before the tests begin. Only a binary that links
// testenv may start programs; TestNoTestRunsUndeclaredPrograms checks that.
func (p *project) goCaches(pkg *goPackage) bool {
	if pkg.setsUp {
		return false
	}
	linked := map[string]bool{}
	for queue := append([]string{pkg.dir}, pkg.testImports...); len(queue) > 0; queue = queue[1:] {
		if next := p.packages[queue[0]]; next != nil && !linked[next.dir] {
			linked[next.dir] = true
			queue = append(queue, next.imports...)
		}
	}
	return !linked[testenvDir]
}
