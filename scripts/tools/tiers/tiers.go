package main

import (
	"regexp"
	"slices"
	"strings"
)

// tier is a set of packages that is tested in one go.
type tier struct {
	name string
	lane lane
	args []string // of go test, or a script
}

func skip(tests []string) string { return "-skip=^(" + strings.Join(tests, "|") + ")$" }

func only(tests []string) string { return "-run=^(" + strings.Join(tests, "|") + ")$" }

// script says whether the tier is a script, which tells of its tests in its own words.
func (t tier) script() bool { return strings.HasPrefix(t.args[0], "scripts/") }

// seeded says whether the tier tests only a package of simulations. `sim test` runs those on the deterministic
// runtime: the same code then always gives the same result, and a failure replays.
func (t tier) seeded() bool {
	packages := t.packages()
	return len(packages) == 1 && slices.Contains([]string{"./cluster", "./scripts/histories"}, packages[0])
}

// command returns the words that run the tier.
func (t tier) command() []string {
	flags := []string{"-json", "-vet=off", "-timeout=0"} // scripts/lint vets all packages at once
	switch {
	case t.script():
		return t.args
	case t.name == freshMachine.name:
		return slices.Concat([]string{"scripts/tools/tiers/fresh", "go", "test"}, flags, t.args)
	case t.seeded():
		others := slices.DeleteFunc(slices.Clone(t.args), func(arg string) bool { return arg == t.packages()[0] })
		return slices.Concat([]string{"go", "run", "./scripts/sim", "test"}, t.packages(), flags, others)
	}
	return slices.Concat([]string{"go", "test"}, flags, t.args)
}

func (t tier) short() bool { return slices.Contains(t.args, "-short") }

func (t tier) races() bool { return slices.Contains(t.args, "-race") }

func (t tier) packages() []string {
	return slices.DeleteFunc(slices.Clone(t.args), func(arg string) bool { return !strings.HasPrefix(arg, "./") })
}

// has says whether the tier runs any tests of a package.
func (t tier) has(pkg string) bool {
	return slices.ContainsFunc(t.packages(), func(pattern string) bool {
		below, deep := strings.CutSuffix(strings.TrimPrefix(pattern, "./"), "/...")
		return pattern == "./..." || pkg == below || deep && strings.HasPrefix(pkg, below+"/")
	})
}

// selects says whether the tier runs a top-level test, named as in testResults.
func (t tier) selects(name string) bool {
	pkg, test, _ := strings.Cut(name, ".")
	matches := func(flag string) bool { return regexp.MustCompile(t.flag(flag)).MatchString(test) }
	return t.has(pkg) && matches("-run") && (t.flag("-skip") == "" || !matches("-skip"))
}

// flag returns the value of a flag of go test, or "".
func (t tier) flag(name string) string {
	for _, arg := range t.args {
		if value, ok := strings.CutPrefix(arg, name+"="); ok {
			return value
		}
	}
	return ""
}

// again is the command that runs one test, or all of a package, as the tier did.
func (t tier) again(pkg, test string) string {
	cgo := "CGO_ENABLED=0"
	if t.races() {
		cgo = "CGO_ENABLED=1"
	}
	words := []string{cgo, "go test -trimpath ./" + pkg}
	if t.seeded() {
		words[1] = "go run ./scripts/sim test ./" + pkg
		test, _, _ = strings.Cut(test, "/") // a subtest replays only after those before it
	}
	if t.name == freshMachine.name {
		words[1] = "scripts/tools/tiers/fresh " + words[1]
	}
	if test != "" {
		words = append(words, "-run '^"+strings.ReplaceAll(test, "/", "$/^")+"$'")
	}
	for _, arg := range t.args {
		if strings.HasPrefix(arg, "-") && (test == "" || !strings.HasPrefix(arg, "-run=") && !strings.HasPrefix(arg, "-skip=")) {
			name, value, valued := strings.Cut(arg, "=")
			if valued {
				name += "='" + value + "'"
			}
			words = append(words, name)
		}
	}
	return strings.Join(words, " ")
}
