package main

import (
	"bytes"
	_ "embed"
	"flag"
	"fmt"
	"io"
	"reflect"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/scripts/sim/internal/plan"
	"github.com/shepherd-project/shepherd/scripts/sim/internal/runner"
	"github.com/shepherd-project/shepherd/scripts/testenv"
)

var repeats = flag.Int("repeats", 0, "how many more times each seed is replayed")

// kept has a line for each failure that was fixed: its name, seed and faults. The faults are written out,
// because a change of the generator would give the seed others.
//
//go:embed testdata/kept.tsv
var kept string

// interruptedWrites cuts the power and fills the disk between a leader's send and its sync.
const (
	interruptedWrites = "full-ahead:leader@200ms+100ms,power-ahead:leader@2s+100ms,power-ahead:servers@3.5s+100ms"
	sentAhead         = "entries that only followers had"
)

//gate:ci
//gate:proves planning-term
func TestSimulation(t *testing.T) {
	testenv.Long(t)
	r, err := runner.Build(t.Context(), t.TempDir(), t.Output())
	if err != nil {
		t.Fatal(err)
	}
	run := func(t *testing.T, seed uint64, faults string, text io.Writer) runner.Result {
		t.Helper()
		p := plan.New(seed)
		if err := p.SetFaults(faults); err != nil {
			t.Fatal(err)
		}
		result, err := r.Run(t.Context(), p, text)
		if err != nil {
			t.Fatal(err)
		}
		return result
	}
	pass := func(t *testing.T, seed uint64, faults string, result runner.Result) {
		t.Helper()
		if len(result.Problems) > 0 {
			t.Errorf("%q\nagain: go run ./scripts/sim replay -v %d %s", result.Problems, seed, faults)
		}
	}
	for _, c := range []struct {
		seed    uint64
		replays int
		faults  string
		reaches []string
	}{
		{1, 2, "power:leader@1s+1s,power:servers@3s+500ms,stall:servers@0s+5s=20ms,freeze:leader@5s+1s", []string{"fault power", "appends"}},
		{2, 0, "slow-writes:servers@0s+2s=50ms,flap:s1@0s+1s=200ms,reset:s2@1s+1s=100ms,straggle:servers@0s+1s=500ms,grow:spare@1s+1s,restore:s2@3s+0s", []string{"appends", "straggling messages", "restores"}},
		{3, 0, interruptedWrites + ",old-level:s2@0s+9s,grow:spare@500ms+3s", []string{sentAhead}},
		{9, 0, interruptedWrites, []string{sentAhead}},
		{31, 0, interruptedWrites, []string{"interrupted syncs of the only server"}},
		{4, 0, "power:n1@5s+30s,kill:leader@6s+2s,clock:n2@1s+20s=-48h,freeze:webhook@20s+5s,fail:csi@0s+5s,hang:n3@0s+5s,fail:acme@18s+3s", []string{
			"early verdicts", "webhook reviews", "container starts", "ACME certificates", "mounts of volumes of attaching.csi.test", "mounts of volumes of direct.csi.test",
		}},
	} {
		t.Run(fmt.Sprint("seed ", c.seed), func(t *testing.T) {
			first := run(t, c.seed, c.faults, nil)
			pass(t, c.seed, c.faults, first)
			for range c.replays + *repeats {
				var text bytes.Buffer // printing the trace must not change it
				if again := run(t, c.seed, c.faults, &text); !reflect.DeepEqual(first.Result, again.Result) || text.Len() == 0 {
					t.Fatalf("two runs differ:\n%+v\n%+v", first.Result, again.Result)
				}
			}
			for _, what := range c.reaches {
				if first.Counts[what] == 0 {
					t.Errorf("the run had no %s: %v", what, first.Counts)
				}
			}
		})
	}
	for line := range strings.Lines(kept) {
		name, rest, _ := strings.Cut(line, "\t")
		t.Run(name, func(t *testing.T) {
			var seed uint64
			var faults string
			if _, err := fmt.Sscan(rest, &seed, &faults); err != nil {
				t.Fatal(err)
			}
			pass(t, seed, faults, run(t, seed, faults, nil))
		})
	}
}

func TestBadArgumentsAreRefusedBeforeTheBuild(t *testing.T) {
	for line, want := range map[string]string{
		"": "missing", "walk": "unknown command", "run -seeds 0": "positive", "run 7": "no arguments", "run -x": "not defined", "run -nodes=3": "invalid",
		"run -with melt": "no such seed", "run -with hang -nodes=false": "need nodes",
		"replay": "takes a seed", "replay x": "takes a seed", "replay 1 none more": "at most one", "shrink 1 kill:n1@1s+1s": "target of kill",
		"test": "directory", "test ./...": "one package", "test -seeds 0 .": "positive",
	} {
		var out bytes.Buffer
		if err := execute(t.Context(), strings.Fields(line), &out); err == nil || !strings.Contains(err.Error(), want) || out.Len() > 0 {
			t.Errorf("%q: got %v and the output %q, want %q", line, err, &out, want)
		}
	}
}
