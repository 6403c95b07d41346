package main

import (
	"crypto/sha256"
	"fmt"
	"maps"
	"os"
	"path"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strings"
)

// scope says how much of the project a test can read.
//
// A test leaves its package only through a path with "..", or through go or git. If it has such a
// string, every file counts. A slow package narrows that by the comment "//gate:builds [DIR...]": its
// tests read only code, the pages that they name, and the test files below each DIR.
type scope int

const (
	linkedCode scope = iota
	allCode
	allFiles
)

const runnerDir = "scripts/tools/tiers/"

// commonInputs decide how every test is built and started.
var commonInputs = []string{"go.mod", "go.sum", runnerDir + "goenv", runnerDir + "toolexec", runnerDir + "fresh"}

// inputs is the files on which a result depends.
type inputs struct {
	dir   string // of the test's package; empty for a script
	scope scope
	below []string // further directories, with their test files
	pages []string // ends of the paths of Markdown files
}

// project computes the keys under which results are recorded. Only covers is safe for concurrent use.
type project struct {
	files    *tree
	packages map[string]*goPackage
	linked   map[string]map[string]bool // the packages in each test binary
	platform string
	machine  map[string]string // see readMachine
	sums     map[string]string // a cache, by inputs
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
	p := &project{files: files, packages: packages, linked: map[string]map[string]bool{}, sums: map[string]string{}}
	p.platform = readPlatform()
	p.machine = readMachine()
	for dir, pkg := range packages {
		linked := map[string]bool{}
		for queue := append([]string{dir}, pkg.testImports...); len(queue) > 0; queue = queue[1:] {
			if next := packages[queue[0]]; next != nil && !linked[next.dir] {
				linked[next.dir] = true
				queue = append(queue, next.imports...)
			}
		}
		p.linked[dir] = linked
	}
	return p, nil
}

// readPlatform describes what every result depends on.
func readPlatform() string {
	kernel, _ := os.ReadFile("/proc/sys/kernel/osrelease") // other systems have none
	return fmt.Sprintln(runtime.Version(), runtime.GOARCH, string(kernel), os.Geteuid(), os.Getenv("GODEBUG"))
}

// readMachine returns the state of each program, download and environment variable, by name.
// A result depends on those that its test names.
func readMachine() map[string]string {
	machine := map[string]string{}
	dirs := append(filepath.SplitList(os.Getenv("PATH")), "/usr/sbin", "/sbin")
	if cache, err := cacheDir(); err == nil {
		dirs = append([]string{cache, filepath.Join(cache, "network", "run")}, dirs...)
	}
	for _, dir := range slices.Backward(dirs) {
		entries, _ := os.ReadDir(dir) // PATH may name directories that do not exist
		for _, entry := range entries {
			if file := filepath.Join(dir, entry.Name()); entry.IsDir() {
				machine[entry.Name()+"/"] = "directory " + stamp(filepath.Join(file, "complete")) // of scripts/setup
			} else {
				machine[entry.Name()] = stamp(file)
			}
		}
	}
	// Tests create these themselves.
	for _, name := range []string{"built/", "path/", recordFile} {
		delete(machine, name)
	}
	for _, variable := range os.Environ() {
		name, value, _ := strings.Cut(variable, "=")
		if !slices.Contains([]string{"PATH", "PWD", "_"}, name) { // these differ from shell to shell
			machine[name] = value
		}
	}
	return machine
}

var parentDir = regexp.MustCompile(`(^|[\s/=])\.\.($|[\s/])`)

// testKey returns the inputs of a test in a tier, and their hash. Tiers with the same flags share results.
func (p *project) testKey(t tier, pkg *goPackage, fn *test) (inputs, string) {
	texts, source := pkg.reach(fn)
	for dir := range p.linked[pkg.dir] {
		texts = append(texts, p.packages[dir].helperTexts...)
	}
	in := inputs{dir: pkg.dir}
	named := map[string]string{}
	pages := map[string]bool{}
	for _, text := range texts {
		if text == "go" || text == "git" || (strings.Contains(text, "..") && parentDir.MatchString(text)) {
			in.scope = allFiles
		}
		if strings.HasSuffix(text, ".md") {
			pages[strings.TrimLeft(text[strings.LastIndex(text, "*")+1:], "./")] = true
		}
		if state := p.stateOf(text); state != "" {
			named[text] = state
		}
	}
	if fn.marks.has(markDocs) {
		pages[""] = true // every path ends with it
	}
	in.pages = slices.Sorted(maps.Keys(pages))
	if in.scope == allFiles && pkg.marks.has(markBuilds) {
		in.scope = allCode
		in.below = pkg.marks[markBuilds]
	}
	if t.seeded() {
		in.below = slices.Concat(in.below, []string{"scripts/sim"})
	}
	return in, p.key(in, t.flags, t.fresh, t.seeded(), pkg.dir, pkg.fixtures, fn.name, source, named)
}

// stateOf describes the program, download or environment variable that a string names, if any.
func (p *project) stateOf(text string) string {
	name, _, isPath := strings.Cut(text, "/")
	download := p.machine[name+"/"]
	if download != "" && isPath {
		if cache, err := cacheDir(); err == nil {
			download += stamp(filepath.Join(cache, text))
		}
	}
	return p.machine[text] + download
}

// scriptKey is testKey for a script. It depends on the parts of the machine that any of its words names.
func (p *project) scriptKey(t tier) string {
	script, _ := os.ReadFile(t.script) // one that is missing fails when it runs
	var states []string
	for _, word := range regexp.MustCompile(`\w+`).FindAllString(string(script), -1) {
		states = append(states, p.stateOf(word))
	}
	return p.key(t.reads, t.script, states)
}

func (p *project) key(in inputs, more ...any) string {
	id := fmt.Sprint(in)
	if p.sums[id] == "" {
		p.sums[id] = p.files.sum(func(file string) bool {
			return p.covers(in, file) && (in.scope == allFiles || !in.ownTestFile(file)) // more has their parts
		})
	}
	sum := sha256.Sum256(fmt.Appendln(nil, p.platform, p.sums[id], more))
	return fmt.Sprintf("%x", sum[:16])
}

func (in inputs) ownTestFile(file string) bool {
	return strings.HasSuffix(file, "_test.go") && path.Dir(file) == in.dir
}

// covers says whether a file, which need not exist, is one of the inputs.
func (p *project) covers(in inputs, file string) bool {
	within := func(dir string) bool { return strings.HasPrefix(file, dir+"/") }
	switch {
	case in.scope == allFiles, slices.Contains(commonInputs, file), in.ownTestFile(file), within(in.dir + "/testdata"):
		return true
	case path.Ext(file) == ".md", within("cmd/docs"):
		return slices.ContainsFunc(in.pages, func(page string) bool { return strings.HasSuffix(file, page) })
	case slices.ContainsFunc(in.below, within):
		return true
	case strings.HasSuffix(file, "_test.go"):
		return false
	case within(in.dir):
		return true
	case in.scope == allCode:
		return !strings.HasPrefix(file, runnerDir)
	}
	// A package may embed the files of its subdirectories.
	dir := path.Dir(file)
	for p.packages[dir] == nil && dir != "." && path.Base(dir) != "testdata" {
		dir = path.Dir(dir)
	}
	return p.linked[in.dir][dir]
}
