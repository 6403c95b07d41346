package main

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// unit is what passes or fails, and is recorded, as one: a top-level test in a tier, or a script.
type unit struct {
	pkg, test string // of a script: its path, and ""
	marks     marks
	cacheable bool // Go's test cache may stand in for a run
	result    result
	recorded  bool      // an earlier run has passed it
	failures  []failure // of its last attempt in this run
}

// job is a tier with the state of its units. One goroutine uses it at a time.
type job struct {
	tier
	units     []*unit
	machine   string              // see project
	compiled  map[string][]string // the tests in each package's binary
	took, cpu time.Duration
}

// newJob lists the tier's units.
func (p *project) newJob(t tier) *job {
	j := &job{tier: t, machine: p.machine, compiled: map[string][]string{}}
	if t.script != "" {
		r := result{Key: p.key(t, t.script, ""), Tier: t.name, Test: t.script}
		j.units = []*unit{{pkg: t.script, result: r}}
	}
	for _, dir := range slices.Sorted(maps.Keys(p.packages)) {
		if !t.has(dir) {
			continue
		}
		cacheable := !t.fresh && !t.seeded() && p.goCaches(p.packages[dir])
		for _, fn := range p.packages[dir].tests {
			if !t.compiles(fn) {
				continue
			}
			j.compiled[dir] = append(j.compiled[dir], fn.name)
			if t.selects(fn) {
				r := result{Key: p.key(t, dir, fn.name), Tier: t.name, Test: dir + "." + fn.name}
				j.units = append(j.units, &unit{pkg: dir, test: fn.name, marks: fn.marks, cacheable: cacheable, result: r})
			}
		}
	}
	return j
}

// plan returns the gate's jobs. If there are words, it keeps the units that any of them selects.
func (g gate) plan(p *project, words []string) ([]*job, error) {
	var jobs []*job
	var names []string
	used := map[string]bool{}
	for _, t := range g.tiers {
		names = append(names, t.title())
		j := p.newJob(t)
		if len(j.units) == 0 {
			return nil, fmt.Errorf("tier %s has no test: correct it in %sgates.go", t.name, runnerDir)
		}
		j.units = slices.DeleteFunc(j.units, func(u *unit) bool {
			wanted := len(words) == 0
			for _, word := range words {
				if g.wordSelects(word, t, u) {
					used[word] = true
					wanted = true
				}
			}
			return !wanted
		})
		if len(j.units) > 0 {
			jobs = append(jobs, j)
		}
	}
	for _, word := range words {
		if !used[word] {
			return nil, fmt.Errorf("%q selects nothing in this gate. After the flags, give a test's name, "+
				"a package such as ./fsm, or a word from this list:\n  %s", word, strings.Join(names, "\n  "))
		}
	}
	return jobs, nil
}

// wordSelects says whether a word of the command line names a unit. The name of a part selects only that part.
func (g gate) wordSelects(word string, t tier, u *unit) bool {
	if word != "" && slices.Contains(g.parts(), word) {
		return t.part == word
	}
	isPackage := strings.HasPrefix(word, "./") && matches(strings.TrimSuffix(word, "/"), u.pkg)
	return isPackage || word == u.test || strings.Contains(t.name, word)
}

// resume takes over the results of earlier runs.
func (g gate) resume(j *job, earlier map[string]result) {
	for _, u := range j.units {
		if r, ok := earlier[u.result.Key]; ok {
			u.result = r
			u.cacheable = false // Go may keep an older pass than this result
			u.recorded = r.Passed && len(g.forbiddenSkips(j.tier, u)) == 0
			u.result.Passed = u.recorded
		}
	}
}

// bypassCache keeps Go's test cache from standing in for any of the job's tests.
func (j *job) bypassCache() {
	for _, u := range j.units {
		u.cacheable = false
	}
}

func (g gate) forbiddenSkips(t tier, u *unit) (failures []failure) {
	for _, name := range slices.Sorted(maps.Keys(u.result.Skips)) {
		if reason := u.result.Skips[name]; !g.allowsSkip(t, u.marks, reason) {
			failures = append(failures, failure{name: name + " must run, but was skipped: " + reason})
		}
	}
	return failures
}

// pending returns the units that have not passed.
func (j *job) pending() []*unit {
	return slices.DeleteFunc(slices.Clone(j.units), func(u *unit) bool { return u.result.Passed })
}
