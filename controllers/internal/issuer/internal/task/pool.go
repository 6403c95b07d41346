package task

import (
	"context"
	"fmt"
	"maps"
	"sync"
)

// Concurrency limits. A namespace whose names resolve slowly holds few of the slots.
const maxRunning, maxRunningPerNamespace = 32, 4

// Request asks for a task. A subject has one task at a time.
type Request struct {
	Subject   string
	ID        string // changes with each step of the subject
	Namespace string // pays for the slot
	Task      Task
}

// State is the latest task of a subject.
type State struct {
	ID     string
	Done   bool
	Result Result
}

// Pool runs tasks in the background, and keeps each subject's latest result, so that a step runs
// once however often it is planned. It is safe for concurrent use.
type Pool struct {
	run   func(context.Context, Task) Result
	queue chan Request

	mu      sync.Mutex
	states  map[string]State
	running map[string]int // by namespace
	total   int
}

// NewPool returns a pool that calls run for each task.
func NewPool(run func(context.Context, Task) Result) *Pool {
	return &Pool{run: run, queue: make(chan Request, maxRunning), states: map[string]State{}, running: map[string]int{}}
}

// Start runs a task, unless it has run, its subject is busy, or no slot is free. Then the caller
// asks again after the next kick. It does not block.
func (p *Pool) Start(r Request) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if s, known := p.states[r.Subject]; known && (!s.Done || s.ID == r.ID) ||
		p.total == maxRunning || p.running[r.Namespace] == maxRunningPerNamespace {
		return
	}
	p.states[r.Subject] = State{ID: r.ID}
	p.total++
	p.running[r.Namespace]++
	p.queue <- r
}

// Run runs the tasks, and calls kick after each. It returns when the context and all tasks have ended.
func (p *Pool) Run(ctx context.Context, kick func()) {
	var workers sync.WaitGroup
	defer workers.Wait()
	for {
		select {
		case <-ctx.Done():
			return
		case r := <-p.queue:
			workers.Go(func() {
				if result := p.runRecovering(ctx, r.Task); ctx.Err() == nil {
					p.finish(r, result)
					kick()
				}
			})
		}
	}
}

func (p *Pool) finish(r Request, result Result) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.states[r.Subject] = State{ID: r.ID, Done: true, Result: result}
	p.total--
	if p.running[r.Namespace]--; p.running[r.Namespace] == 0 {
		delete(p.running, r.Namespace)
	}
}

// runRecovering turns a panic into an error: a response that causes one would stop each leader in turn.
func (p *Pool) runRecovering(ctx context.Context, t Task) (out Result) {
	defer func() {
		if r := recover(); r != nil {
			out = Result{Err: fmt.Errorf("%s: panic: %v", t.Kind, r)}
		}
	}()
	return p.run(ctx, t)
}

// States returns a copy of the states by subject.
func (p *Pool) States() map[string]State {
	p.mu.Lock()
	defer p.mu.Unlock()
	return maps.Clone(p.states)
}

// Forget drops the results of the subjects that no longer exist.
func (p *Pool) Forget(gone func(subject string) bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.states, func(subject string, s State) bool { return s.Done && gone(subject) })
}
