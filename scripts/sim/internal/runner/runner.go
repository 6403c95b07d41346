// Package runner builds the simulator, and runs each plan in a process of its own.
package runner

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/scripts/sim/internal/overlay"
	"github.com/shepherd-project/shepherd/scripts/sim/internal/plan"
	"github.com/shepherd-project/shepherd/scripts/sim/internal/trace"
)

const simulator = "github.com/shepherd-project/shepherd/scripts/sim/internal/simulator"

// Runner is safe for concurrent use.
type Runner struct {
	dir, program string

	mu          sync.Mutex
	undisturbed map[uint64]Result // by seed
}

// Result is the outcome of one plan.
type Result struct {
	trace.Result
	CPU time.Duration
}

// Check names the first check that has failed, or is empty.
func (r Result) Check() string {
	if len(r.Problems) == 0 {
		return ""
	}
	check, _, _ := strings.Cut(r.Problems[0], ":")
	return check
}

// Build builds the simulator, and writes the compiler's output to progress. The Runner keeps all its files in dir.
func Build(ctx context.Context, dir string, progress io.Writer) (*Runner, error) {
	program, err := overlay.Build(ctx, simulator, dir, progress)
	if err != nil {
		return nil, err
	}
	return &Runner{dir: dir, program: program, undisturbed: map[uint64]Result{}}, nil
}

// Run runs a plan, and writes its trace to text unless that is nil. It compares the states in which the
// cluster came to rest with that of an undisturbed run.
func (r *Runner) Run(ctx context.Context, p plan.Plan, text io.Writer) (Result, error) {
	result, err := r.simulate(ctx, p, text)
	if err != nil || result.Check() != "" || len(result.Censuses) == 0 {
		return result, err
	}
	want, err := r.undisturbedCensus(ctx, p.Undisturbed())
	if err != nil {
		return result, err
	}
	for _, got := range result.Censuses {
		if !slices.Equal(got, want) {
			result.Problems = append(result.Problems, fmt.Sprintf("end state: it has %q, and lacks %q", without(got, want), without(want, got)))
		}
	}
	return result, nil
}

func (r *Runner) undisturbedCensus(ctx context.Context, p plan.Plan) (_ []string, err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	result, ok := r.undisturbed[p.Seed]
	if !ok {
		if result, err = r.simulate(ctx, p, nil); err != nil {
			return nil, err
		}
		r.undisturbed[p.Seed] = result
	}
	if result.Check() != "" {
		return nil, fmt.Errorf("seed %d fails without faults: %s", p.Seed, result.Problems[0])
	}
	return result.Censuses[0], nil
}

// without returns the lines less one occurrence of each of the others.
func without(lines, others []string) []string {
	lines = slices.Clone(lines)
	for _, other := range others {
		if i := slices.Index(lines, other); i >= 0 {
			lines = slices.Delete(lines, i, i+1)
		}
	}
	return lines
}

// simulate runs one process. Its crash is a failed check, because a panic of a server ends it.
func (r *Runner) simulate(ctx context.Context, p plan.Plan, text io.Writer) (result Result, err error) {
	disks, err := os.MkdirTemp(r.dir, "disks-")
	if err != nil {
		return result, err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(disks)) }()
	cmd := exec.CommandContext(ctx, r.program, "-dir", disks, fmt.Sprint("-seed=", p.Seed), "-faults", plan.Format(p.Faults), fmt.Sprint("-v=", text != nil))
	var stderr bytes.Buffer
	if cmd.Env, cmd.Stderr = overlay.Env, &stderr; text != nil {
		cmd.Stderr = io.MultiWriter(&stderr, text)
	}
	out, err := cmd.Output()
	if ctx.Err() != nil || cmd.ProcessState == nil {
		return result, errors.Join(ctx.Err(), err)
	}
	result.CPU = cmd.ProcessState.UserTime() + cmd.ProcessState.SystemTime()
	if err != nil {
		result.Problems = []string{fmt.Sprintf("crash: %v after %v of CPU time: %s", err, result.CPU, crashReason.Find(stderr.Bytes()))}
		return result, nil
	}
	if err := json.Unmarshal(out, &result.Result); err != nil {
		return result, fmt.Errorf("read the result of seed %d: %w: %s", p.Seed, err, out)
	}
	return result, nil
}

var crashReason = regexp.MustCompile(`(?m)^(panic|fatal error|simulator): .*`)

// Shrink removes faults from a plan for as long as the same check fails. It calls progress after each success.
func (r *Runner) Shrink(ctx context.Context, p plan.Plan, check string, progress func([]plan.Fault)) (_ plan.Plan, err error) {
	p.Faults = plan.Shrink(p.Faults, func(faults []plan.Fault) bool {
		if err != nil {
			return false
		}
		fewer := p
		fewer.Faults = faults
		var result Result
		if result, err = r.Run(ctx, fewer, nil); err != nil || result.Check() != check {
			return false
		}
		progress(faults)
		return true
	})
	return p, err
}
