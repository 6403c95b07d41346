package main

import (
	"context"
	"fmt"
	"io"
	"maps"
	"slices"
	"time"
)

// runUnits gives each unit an outcome. A panic or an exit ends a whole test binary, so the tests
// that were left without an outcome run again, until there are none.
func (r *runner) runUnits(ctx context.Context, j *job, units []*unit) {
	for len(units) > 0 && ctx.Err() == nil {
		var left []*unit
		for _, b := range j.batches(units) {
			left = append(left, r.runBatch(ctx, j, b)...)
		}
		if len(left) == len(units) {
			return // the report counts them as not run
		}
		if len(left) > 0 && ctx.Err() == nil {
			fmt.Fprintf(r.out, "tier %s: continuing with %d tests that a failure has cut off\n", j.name, len(left))
		}
		units = left
	}
}

// runBatch runs one command, and returns the units that it has left without an outcome.
func (r *runner) runBatch(ctx context.Context, j *job, b batch) (left []*unit) {
	defer r.recorder.flush()
	ended := map[*unit]bool{}
	suspects := map[string][]*unit{} // by package
	end := func(pkg, test string, o outcome) {
		if len(o.failures) > 0 && ctx.Err() != nil {
			return // the interrupt has caused them
		}
		for _, u := range b.concerned(pkg, test, ended) {
			ended[u] = true
			u.end(o)
			r.recorder.add(u.result)
			if o.suspect {
				suspects[pkg] = append(suspects[pkg], u)
			}
		}
	}
	events := newReader(j.tier, r.out, end)
	start := time.Now()
	cpu, err := j.execute(ctx, b.command, events, r.out)
	j.cpu += cpu
	switch {
	case err == nil && j.script != "":
		end(j.script, "", outcome{seconds: time.Since(start).Seconds()})
	case err != nil && !events.failed:
		// No test explains the failure. It counts for those that were left, or else for all.
		failures := []failure{{name: fmt.Sprintf("tier %s: %s: %v", j.name, b.command[0], err)}}
		complete := len(ended) == len(b.units)
		for _, u := range b.units {
			if complete || !ended[u] {
				end(u.pkg, u.test, outcome{failures: failures})
			}
		}
	}
	for _, pkg := range slices.Sorted(maps.Keys(suspects)) {
		r.isolate(ctx, j, suspects[pkg])
	}
	return slices.DeleteFunc(slices.Clone(b.units), func(u *unit) bool { return ended[u] })
}

// concerned returns the units to which an outcome applies. The failure of a package outside its tests
// overrules the passes so far. If no test has ended, it counts for all: the package cannot run any.
func (b batch) concerned(pkg, test string, ended map[*unit]bool) (units []*unit) {
	began := slices.ContainsFunc(b.units, func(u *unit) bool { return u.pkg == pkg && ended[u] })
	for _, u := range b.units {
		overruled := test == "" && (!began || (ended[u] && u.result.Passed))
		if u.pkg == pkg && (u.test == test || overruled) {
			units = append(units, u)
		}
	}
	return units
}

// isolate runs each test alone that was running when its binary ended for an unknown cause. If some fail alone,
// the others are cleared. If none does, all stay failed, because the crash must not be forgotten.
func (r *runner) isolate(ctx context.Context, j *job, suspects []*unit) {
	if len(suspects) < 2 {
		return
	}
	fmt.Fprintf(r.out, "tier %s: running each of %d tests alone to find the cause\n", j.name, len(suspects))
	unrecorded := &runner{out: r.out, recorder: &recorder{files: r.recorder.files, out: io.Discard}}
	var trials []*unit
	for _, u := range suspects {
		trial := &unit{pkg: u.pkg, test: u.test, marks: u.marks}
		trial.result = result{Key: u.result.Key, Tier: u.result.Tier, Test: u.result.Test}
		unrecorded.runUnits(ctx, j, []*unit{trial})
		trials = append(trials, trial)
	}
	found := slices.ContainsFunc(trials, func(u *unit) bool { return len(u.failures) > 0 })
	if !found || ctx.Err() != nil {
		return
	}
	for i, u := range suspects {
		if trials[i].result.Passed {
			*u = *trials[i]
			r.recorder.add(u.result)
		} else {
			u.failures = append(u.failures, trials[i].failures...)
		}
	}
}
