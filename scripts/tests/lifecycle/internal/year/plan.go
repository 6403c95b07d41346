// Package year draws the steps of TestYear, and judges what the test has observed.
// It does no I/O, and imports nothing of the product.
package year

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
)

// Kind is a routine task or an accident.
type Kind struct {
	Name     string
	Accident bool
	// Workers is how many workers the step adds. It is negative for a removal.
	Workers int
}

// Habit is the way in which a person takes a step.
type Habit string

const (
	// Plain runs a command once, or repairs an accident.
	Plain Habit = ""
	// Twice repeats a command that has succeeded.
	Twice Habit = "twice"
	// Interrupted presses Ctrl-C, and runs the command again.
	Interrupted Habit = "interrupted"
	// Colleague uses the second laptop.
	Colleague Habit = "colleague"
	// HandedOver presses Ctrl-C, and runs the command again on the second laptop.
	HandedOver Habit = "handed-over"
	// Unrepaired leaves an accident as it is until the next one has happened.
	Unrepaired Habit = "unrepaired"
)

var routineHabits = []Habit{Plain, Plain, Twice, Interrupted, Interrupted, Colleague, HandedOver}

// maxWorkers limits the machines beside the three servers. A cluster starts without any.
const maxWorkers = 2

// Step is written as KIND:CHOICE or KIND:CHOICE:HABIT.
type Step struct {
	Kind
	// Choice seeds the step's own decisions, such as its machine and the moment of Ctrl-C.
	Choice uint64
	Habit  Habit
}

func (s Step) String() string {
	return strings.TrimSuffix(fmt.Sprintf("%s:%d:%s", s.Name, s.Choice, s.Habit), ":")
}

// Format writes steps as Parse reads them.
func Format(steps []Step) string {
	return strings.Trim(fmt.Sprint(steps), "[]")
}

// Parse reads steps that are separated by white space.
func Parse(kinds []Kind, text string) ([]Step, error) {
	var steps []Step
	for word := range strings.FieldsSeq(text) {
		name, rest, _ := strings.Cut(word, ":")
		number, habit, _ := strings.Cut(rest, ":")
		i := slices.IndexFunc(kinds, func(k Kind) bool { return k.Name == name })
		choice, err := strconv.ParseUint(number, 10, 64)
		if i < 0 || err != nil {
			return nil, fmt.Errorf("step %q must begin with a known kind and a number, as in %s:1", word, kinds[0].Name)
		}
		habits := routineHabits
		if kinds[i].Accident {
			habits = []Habit{Plain, Unrepaired}
		}
		if !slices.Contains(habits, Habit(habit)) {
			return nil, fmt.Errorf("step %q cannot have the habit %q", word, habit)
		}
		steps = append(steps, Step{kinds[i], choice, Habit(habit)})
	}
	return steps, nil
}

// Pairs is a set of ordered pairs of kinds. Each key is a result of Pair.
type Pairs map[string]bool

// Pair names two kinds that have run directly after each other.
func Pair(first, second Kind) string { return first.Name + "," + second.Name }

// Covered counts the pairs of these kinds that are in the set, and all that exist.
func (p Pairs) Covered(kinds []Kind) (covered, all int) {
	for _, first := range kinds {
		for _, second := range kinds {
			if p[Pair(first, second)] {
				covered++
			}
		}
	}
	return covered, len(kinds) * len(kinds)
}

// Draw returns count steps, of which the first has the first kind. Each later step makes a new pair if one is left.
func Draw(kinds []Kind, seed uint64, count int, covered Pairs) []Step {
	random := rand.New(rand.NewPCG(seed, 0))
	drawn := Pairs{}
	candidates := kinds[:1]
	workers := 0
	var steps []Step
	for i := range count {
		step := Step{Kind: candidates[random.IntN(len(candidates))], Choice: random.Uint64N(1000)}
		if !step.Accident {
			step.Habit = routineHabits[random.IntN(len(routineHabits))]
		}
		if i > 0 {
			drawn[Pair(steps[i-1].Kind, step.Kind)] = true
		}
		if mayOverlap(steps, step) && random.IntN(4) > 0 {
			steps[i-1].Habit = Unrepaired
		}
		steps = append(steps, step)
		workers += step.Workers

		candidates = slices.DeleteFunc(slices.Clone(kinds), func(k Kind) bool {
			return workers+k.Workers < 0 || workers+k.Workers > maxWorkers
		})
		untried := slices.DeleteFunc(slices.Clone(candidates), func(k Kind) bool {
			return covered[Pair(step.Kind, k)] || drawn[Pair(step.Kind, k)]
		})
		if len(untried) > 0 {
			candidates = untried
		}
	}
	return steps
}

// mayOverlap allows two different accidents at a time. Two lost or restored servers are beyond the product's promise.
func mayOverlap(steps []Step, next Step) bool {
	if len(steps) < 2 || steps[len(steps)-2].Habit == Unrepaired {
		return false
	}
	last := steps[len(steps)-1]
	return last.Accident && next.Accident && last.Kind != next.Kind
}
