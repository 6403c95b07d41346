package controllerparity

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"
)

const (
	// These percentages of the steps must be compared: of all sequences, and of those with each kind of workload.
	leastOfAll  = 92
	leastOfKind = 80
	// leastSample is how many steps it takes to judge a percentage.
	leastSample = 100
	allKinds    = "all"
)

// coverage counts steps by the kind of their workload.
type coverage map[string]struct{ compared, steps int }

func (c coverage) add(s sequence, compared int) {
	for _, kind := range append(slices.Collect(maps.Keys(mutableFields)), allKinds) {
		if kind == allKinds || strings.Contains(s.text(), "create "+kind+"/") {
			sum := c[kind]
			sum.compared, sum.steps = sum.compared+compared, sum.steps+len(s.steps)
			c[kind] = sum
		}
	}
}

func (c coverage) check() (err error) {
	if c[allKinds].compared == 0 {
		return errors.New("no step was compared")
	}
	for kind, sum := range c {
		least := leastOfKind
		if kind == allKinds {
			least = leastOfAll
		}
		if sum.steps >= leastSample && 100*sum.compared < least*sum.steps {
			err = errors.Join(err, fmt.Errorf("%s: only %d of %d steps were compared, want %d%%: "+
				"narrow or remove the difference that ends the sequences", kind, sum.compared, sum.steps, least))
		}
	}
	return err
}

func TestTooFewComparedStepsFail(t *testing.T) {
	for _, test := range []struct {
		deployments, jobs int
		passes            bool
	}{{1000, 80, true}, {1000, 79, false}, {900, 100, false}, {0, 0, false}} {
		c := coverage{}
		c.add(sequence{steps: slices.Repeat([]string{"create Deployment/web"}, 1000)}, test.deployments)
		c.add(sequence{steps: slices.Repeat([]string{"create Job/web"}, 100)}, test.jobs)
		if err := c.check(); (err == nil) != test.passes {
			t.Errorf("%+v: %v", test, err)
		}
	}
}
