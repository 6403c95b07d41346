package main

import (
	"maps"
	"slices"
	"strings"
)

// batch is the units that one command runs.
type batch struct {
	units   []*unit
	command []string
}

// batches returns the commands for some of its units. Packages share a command where they can, because
// it loads their dependencies once, and tests them side by side.
func (j *job) batches(units []*unit) (batches []batch) {
	byPackage := map[string][]*unit{}
	for _, u := range units {
		if j.script != "" {
			return []batch{{j.units, []string{j.script}}}
		}
		byPackage[u.pkg] = append(byPackage[u.pkg], u)
	}
	skipped := j.skipped(byPackage)
	shared := map[bool][]string{} // by whether Go's test cache may be used
	for _, pkg := range slices.Sorted(maps.Keys(byPackage)) {
		units := byPackage[pkg]
		cached := !slices.ContainsFunc(units, func(u *unit) bool { return !u.cacheable })
		remaining := slices.DeleteFunc(slices.Clone(j.compiled[pkg]), func(name string) bool {
			return slices.Contains(skipped, name)
		})
		if slices.Equal(remaining, testsOf(units)) {
			shared[cached] = append(shared[cached], pkg)
			continue
		}
		flags := append(j.runnerFlags(cached, nil), "-run="+anyOf(testsOf(units)))
		batches = append(batches, batch{units, j.command([]string{"./" + pkg}, flags...)})
	}
	for _, cached := range []bool{true, false} {
		var units []*unit
		var packages []string
		for _, pkg := range shared[cached] {
			units = append(units, byPackage[pkg]...)
			packages = append(packages, "./"+pkg)
		}
		if len(units) > 0 {
			batches = append(batches, batch{units, j.command(packages, j.runnerFlags(cached, skipped)...)})
		}
	}
	return batches
}

// skipped returns the tests that a shared command leaves out. A package that runs less than half
// of its tests adds none, so the list stays short when a run is continued.
func (j *job) skipped(byPackage map[string][]*unit) (names []string) {
	for pkg, units := range byPackage {
		if 2*len(units) < len(j.compiled[pkg]) {
			continue
		}
		wanted := testsOf(units)
		for _, name := range j.compiled[pkg] {
			if !slices.Contains(wanted, name) {
				names = append(names, name)
			}
		}
	}
	slices.Sort(names)
	return slices.Compact(names)
}

func testsOf(units []*unit) (names []string) {
	for _, u := range units {
		names = append(names, u.test)
	}
	return names
}

// anyOf returns a pattern of go test that matches these top-level tests.
func anyOf(names []string) string { return "^(" + strings.Join(names, "|") + ")$" }

// runnerFlags returns the flags of go test that every tier gets.
func (j *job) runnerFlags(cached bool, skipped []string) []string {
	flags := []string{"-json", "-vet=off", "-timeout=0"} // scripts/lint vets all packages at once
	if cached {
		// This name matches no test. It puts the machine's state into the key of Go's test cache.
		skipped = append(slices.Clone(skipped), j.machine)
	} else {
		flags = append(flags, "-count=1")
	}
	if len(skipped) > 0 {
		flags = append(flags, "-skip="+anyOf(skipped))
	}
	return flags
}
