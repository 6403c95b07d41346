// Command sim runs whole clusters in a deterministic simulation, and replays and shrinks their
// failures. See README.md.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"runtime"
	"strconv"
	"syscall"

	"github.com/shepherd-project/shepherd/scripts/sim/internal/plan"
	"github.com/shepherd-project/shepherd/scripts/sim/internal/runner"
)

const usage = `usage: go run ./scripts/sim COMMAND

  run [-first N] [-seeds N] [-parallel N] [-keep-going]   run seeds, and shrink the first failure;
      [-nodes=true|false] [-with KIND] [-shrink=false]    -nodes and -with select seeds by their nodes and faults
  replay [-v] SEED [FAULTS]                               run one seed, and print its trace hash
  shrink SEED [FAULTS]                                    find a short list of faults that fails alike
  test [-first N] [-seeds N] DIR [FLAGS OF GO TEST]       run a package's tests, those in simulated time with seeds

FAULTS replaces the seed's own list: "none", or for example power:leader@1s+2s,cut:s1/s2@1.5s+1s`

var errFailed = errors.New("a check has failed")

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := execute(ctx, os.Args[1:], os.Stdout)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "sim:", err)
		os.Exit(1)
	}
}

// command runs after its arguments were checked. It keeps its files in dir.
type command func(ctx context.Context, dir string) error

func execute(ctx context.Context, args []string, out io.Writer) (err error) {
	run, err := parse(args, out)
	if err != nil {
		return fmt.Errorf("%w\n%s", err, usage)
	}
	dir, err := os.MkdirTemp("", "sim-")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, os.RemoveAll(dir)) }()
	return run(ctx, dir)
}

// withSimulator builds the simulator, and then calls run.
func withSimulator(out io.Writer, run func(context.Context, *runner.Runner) error) command {
	return func(ctx context.Context, dir string) error {
		fmt.Fprintln(out, "building the simulator; the first build takes 10 to 20 minutes of CPU time")
		r, err := runner.Build(ctx, dir, os.Stderr)
		if err != nil {
			return err
		}
		return run(ctx, r)
	}
}

func parse(args []string, out io.Writer) (command, error) {
	if len(args) == 0 {
		return nil, errors.New("the command is missing")
	}
	flags := flag.NewFlagSet(args[0], flag.ContinueOnError)
	flags.SetOutput(io.Discard)
	switch args[0] {
	case "run":
		b := batch{out: out}
		flags.Uint64Var(&b.first, "first", 1, "")
		flags.IntVar(&b.seeds, "seeds", 100, "")
		flags.IntVar(&b.parallel, "parallel", runtime.GOMAXPROCS(0), "")
		flags.BoolVar(&b.keepGoing, "keep-going", false, "")
		flags.BoolVar(&b.shrink, "shrink", true, "")
		flags.StringVar((*string)(&b.with), "with", "", "")
		flags.BoolFunc("nodes", "", func(text string) error {
			nodes, err := strconv.ParseBool(text)
			b.nodes = &nodes
			return err
		})
		if err := flags.Parse(args[1:]); err != nil {
			return nil, err
		}
		if flags.NArg() > 0 || b.seeds < 1 || b.parallel < 1 {
			return nil, errors.New("run takes no arguments, and -seeds and -parallel must be positive")
		}
		if !b.selectsAny() {
			return nil, fmt.Errorf("no such seed has the fault %q; the kinds are %v, and %s and %s need nodes", b.with, plan.Kinds, plan.Hang, plan.Fail)
		}
		return withSimulator(out, b.run), nil
	case "replay":
		verbose := flags.Bool("v", false, "")
		p, err := parsePlan(flags, args[1:])
		return withSimulator(out, func(ctx context.Context, r *runner.Runner) error { return replay(ctx, r, p, *verbose, out) }), err
	case "shrink":
		p, err := parsePlan(flags, args[1:])
		return withSimulator(out, func(ctx context.Context, r *runner.Runner) error {
			result, err := r.Run(ctx, p, nil)
			if err != nil {
				return err
			}
			if result.Check() == "" {
				return fmt.Errorf("seed %d passes, so there is nothing to shrink", p.Seed)
			}
			return shrink(ctx, r, p, result, out)
		}), err
	case "test", eachCommand:
		return parseTest(flags, args[1:], out)
	}
	return nil, fmt.Errorf("unknown command %q", args[0])
}

func parsePlan(flags *flag.FlagSet, args []string) (p plan.Plan, err error) {
	if err := flags.Parse(args); err != nil {
		return p, err
	}
	seed, err := strconv.ParseUint(flags.Arg(0), 10, 64)
	if err != nil || flags.NArg() > 2 {
		return p, fmt.Errorf("%s takes a seed, which is a number, and at most one list of faults; got %q", flags.Name(), flags.Args())
	}
	if p = plan.New(seed); flags.NArg() == 2 {
		err = p.SetFaults(flags.Arg(1))
	}
	return p, err
}

func replay(ctx context.Context, r *runner.Runner, p plan.Plan, verbose bool, out io.Writer) error {
	fmt.Fprintf(out, "seed %d: %d servers, %d nodes, faults %s\n", p.Seed, p.Servers, p.Nodes, plan.Format(p.Faults))
	var text io.Writer
	if verbose {
		text = out
	}
	result, err := r.Run(ctx, p, text)
	if err != nil {
		return err
	}
	report(out, p, result)
	if result.Check() != "" {
		return errFailed
	}
	return nil
}

func report(out io.Writer, p plan.Plan, r runner.Result) {
	fmt.Fprintf(out, "seed %d: trace %s, %.1f s simulated, %.2f s of CPU time, %d problems\n", p.Seed, r.Hash, r.Simulated.Seconds(), r.CPU.Seconds(), len(r.Problems))
	for _, problem := range r.Problems {
		fmt.Fprintf(out, "  %.1000s\n", problem)
	}
}

func shrink(ctx context.Context, r *runner.Runner, p plan.Plan, failure runner.Result, out io.Writer) error {
	fmt.Fprintf(out, "seed %d: shrinking %d faults\n", p.Seed, len(p.Faults))
	p, err := r.Shrink(ctx, p, failure.Check(), func(faults []plan.Fault) { fmt.Fprintf(out, "  it fails with %d\n", len(faults)) })
	if err == nil {
		fmt.Fprintf(out, "go run ./scripts/sim replay -v %d %s\n", p.Seed, plan.Format(p.Faults))
	}
	return err
}
