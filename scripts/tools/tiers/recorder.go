package main

import (
	"fmt"
	"io"
	"sync"
	"time"
)

// flushEvery limits the cost of looking for changed files. A slower test is recorded as it ends.
const flushEvery = 3 * time.Second

// recorder adds results to the record while a gate runs. It stops when a file of the project changes,
// because a test may then see either version. It is safe for concurrent use.
type recorder struct {
	files *tree
	out   io.Writer

	mu      sync.Mutex
	record  record // empty if it cannot be written
	queue   []result
	flushed time.Time
	edited  string // the file whose change has stopped it
}

func (r *recorder) add(outcome result) {
	r.mu.Lock()
	r.queue = append(r.queue, outcome)
	due := !outcome.Passed || time.Since(r.flushed) >= flushEvery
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
	if len(r.queue) == 0 || r.edited != "" {
		return nil
	}
	var err error
	if r.edited, err = r.files.changed(); err != nil {
		return err
	}
	if r.edited != "" {
		fmt.Fprintf(r.out, "%s has changed during the run: further results are not recorded\n", r.edited)
		return nil
	}
	if r.record == "" {
		return nil
	}
	return r.record.add(r.queue)
}
