package lifecycle

import (
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/shepherd-project/shepherd/scripts/tests/lifecycle/internal/year"
)

// The default seed has an upgrade, a drill, the loss of the database's machine, a release, a route and a deleted namespace.
var (
	yearSeed   = flag.Uint64("year.seed", 49766, "the seed that draws the steps of TestYear")
	yearLength = flag.Int("year.length", 6, "how many steps TestYear draws")
	yearSteps  = flag.String("year.steps", "", "replay these steps, as a failure prints them")
	yearPairs  = flag.String("year.pairs", "", "a file with the pairs of steps that have run; others are preferred and added")
	yearOld    = flag.Bool("year.previous", false, "stay on the previous release, to see the judges object")
)

// action is a kind of step, and its code.
type action struct {
	year.Kind
	take func(*team)
}

// TestYear operates one cluster with every feature on, through a drawn sequence of routine tasks and accidents.
// internal/year/README.md describes it.
//
//gate:release outages
func TestYear(t *testing.T) {
	actions := slices.Concat(routines, accidents)
	var kinds []year.Kind
	for _, a := range actions {
		kinds = append(kinds, a.Kind)
	}
	pairs := readPairs(t)
	steps, err := year.Parse(kinds, *yearSteps)
	must(t, err)
	if len(steps) == 0 {
		steps = year.Draw(kinds, *yearSeed, *yearLength, pairs)
	}

	y := newTeam(t)
	taken := 0
	defer func() {
		covered, all := pairs.Covered(kinds)
		t.Logf("%d steps ran; %d of %d ordered pairs are covered (%d%%)", taken, covered, all, 100*covered/all)
		if t.Failed() {
			t.Logf("to replay it by hand, with the files of testdata/year:\n%s", strings.Join(y.transcript, "\n"))
			t.Logf("to replay it here: go test ./scripts/tests/lifecycle -v -timeout 0 -run 'TestYear$' "+
				"-year.previous=%t -year.steps '%s'", *yearOld, year.Format(steps[:taken]))
		}
	}()
	y.install()
	for i, step := range steps {
		taken++
		y.note("step %d: %v", taken, step)
		objections := len(y.objections)
		y.take(step, actions[slices.Index(kinds, step.Kind)])
		if i > 0 && len(y.objections) == objections { // later runs must not avoid a pair that fails
			addPair(t, pairs, year.Pair(steps[i-1].Kind, step.Kind))
		}
	}
}

// take does one step, brings the cluster back to health, and asks the judges.
func (y *team) take(step year.Step, a action) {
	y.overlapping = y.habit == year.Unrepaired
	y.habit = step.Habit
	y.random = rand.New(rand.NewPCG(step.Choice, 0))
	y.desk = y.laptop
	if step.Habit == year.Colleague {
		y.desk = y.colleague
	}
	y.warnings = nil
	began := time.Now()
	a.take(y)
	if step.Habit == year.Unrepaired {
		y.pause(y.upTo(15 * time.Second))
		return
	}
	if step.Accident {
		y.pause(visitorTimeout + y.upTo(5*time.Second))
	}
	y.pause(year.Aftermath)
	healthy := y.repair()
	y.observe(healthy)
	y.log.update(func(r *year.Record) {
		now := time.Now()
		if !step.Accident {
			r.Routines = append(r.Routines, year.Routine{Span: year.Span{Start: began, End: now}, Warnings: y.warnings})
		}
		for i := range r.Accidents {
			if r.Accidents[i].End.IsZero() {
				r.Accidents[i].End = now
			}
		}
	})
	if y.judge(step) {
		y.saveJournals(began)
	}
	if !healthy {
		y.t.FailNow()
	}
}

// judge reports each objection once, and returns whether there was a new one.
func (y *team) judge(step year.Step) (objected bool) {
	y.log.update(func(r *year.Record) {
		for i, judge := range year.Judges {
			for _, objection := range judge.Object(r, time.Now()) {
				if !y.objections[objection] {
					y.t.Errorf("judge %d (%s) objects after %v: %s", i+1, judge.Promise, step, objection)
					y.objections[objection] = true
					objected = true
				}
			}
		}
	})
	return objected
}

func readPairs(t *testing.T) year.Pairs {
	text, err := os.ReadFile(*yearPairs)
	if !errors.Is(err, fs.ErrNotExist) {
		must(t, err)
	}
	pairs := year.Pairs{}
	for pair := range strings.FieldsSeq(string(text)) {
		pairs[pair] = true
	}
	return pairs
}

func addPair(t *testing.T, pairs year.Pairs, pair string) {
	pairs[pair] = true
	if *yearPairs == "" {
		return
	}
	file, err := os.OpenFile(*yearPairs, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
	must(t, err)
	_, err = fmt.Fprintln(file, pair)
	must(t, errors.Join(err, file.Close()))
}
