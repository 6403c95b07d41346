package main

import (
	"fmt"
	"io"
	"slices"
	"sync"
	"time"
)

// flushEvery limits the cost of looking for changed files. A slower test is recorded as it ends.
const flushEvery = 3 * time.Second

// recorder adds results to the record while a gate runs. It leaves out a result whose inputs were
// edited meanwhile, because the test may have seen either version. It is safe for concurrent use.
type recorder struct {
	project *project
	out     io.Writer

	mu      sync.Mutex
	record  record // empty if it cannot be written
	queue   []unit
	flushed time.Time
	edited  string // a file that has cost a result
}

func (r *recorder) add(u *unit) {
	r.mu.Lock()
	r.queue = append(r.queue, *u)
	due := !u.result.Passed || time.Since(r.flushed) >= flushEvery
	r.mu.Unlock()
	if due {
		r.flush()
	}
}

func (r *recorder) flush() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if err := r.writeLocked(); err != nil {
		fmt.Fprintf(r.out, "results are no longer recorded, so the next run repeats them: %v\n", err)
		r.record = ""
	}
	r.queue = nil
	r.flushed = time.Now()
}

func (r *recorder) writeLocked() error {
	if len(r.queue) == 0 {
		return nil
	}
	changed, err := r.project.files.changed()
	if err != nil {
		return err
	}
	var results []result
	for _, u := range r.queue {
		i := slices.IndexFunc(changed, func(file string) bool { return r.project.covers(u.inputs, file) })
		if i < 0 {
			results = append(results, u.result)
		} else if r.edited == "" {
			r.edited = changed[i]
			fmt.Fprintf(r.out, "%s has changed during the run: results that depend on it are not recorded\n", r.edited)
		}
	}
	if r.record == "" {
		return nil
	}
	return r.record.add(results)
}
