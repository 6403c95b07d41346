package testenv

import (
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// howToRun ends each message about a test that was left out for its length.
const howToRun = "name it with -run, or pass -short=false -timeout=0"

func init() {
	if !testing.Testing() || !isPlain(os.Args[1:]) {
		return
	}
	if err := shorten(); err != nil {
		fmt.Fprintln(os.Stderr, "testenv: leave out the long tests:", err)
		os.Exit(1)
	}
}

// isPlain says whether a test binary's arguments come from a go test that asks for nothing in particular.
// Whoever names tests, chooses a length, sets a package's own flag or starts the binary directly gets what Go gives.
func isPlain(args []string) bool {
	for _, arg := range args {
		name, _, _ := strings.Cut(arg, "=")
		name, standard := strings.CutPrefix(name, "-test.")
		if !standard || slices.Contains([]string{"run", "bench", "fuzz", "list", "short"}, name) {
			return false
		}
	}
	return slices.Contains(args, "-test.paniconexit0") // the go command always passes it
}

// shorten selects the tests of `make test`. The others take hours, and Go ends a package after ten minutes.
// It only sets defaults, because the arguments are parsed later.
func shorten() error {
	testing.Init()
	if err := flag.Set("test.short", "true"); err != nil {
		return err
	}
	if slices.ContainsFunc(os.Args, func(arg string) bool { return strings.HasPrefix(arg, "-test.skip") }) {
		return nil // the caller's pattern would replace ours
	}
	slow, err := slowTests()
	if err != nil || len(slow) == 0 {
		return err
	}
	for _, name := range slow {
		fmt.Printf("%s is slow, and is left out: %s\n", name, howToRun) // Go is silent about -skip
	}
	return flag.Set("test.skip", "^("+strings.Join(slow, "|")+")$")
}

var slowTest = regexp.MustCompile(`(?m)^//gate:slow\b.*\n(?://.*\n)*func (\w+)\(`)

// slowTests returns the tests of the current directory that have the gates' mark for slow tests.
func slowTests() (names []string, err error) {
	files, err := filepath.Glob("[^._]*_test.go") // as in Go, which ignores an editor's lock files
	if err != nil {
		return nil, err
	}
	for _, file := range files {
		source, err := os.ReadFile(file)
		if err != nil {
			return nil, err
		}
		for _, match := range slowTest.FindAllSubmatch(source, -1) {
			names = append(names, string(match[1]))
		}
	}
	return names, nil
}
