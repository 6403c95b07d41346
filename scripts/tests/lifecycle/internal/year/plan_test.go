package year

import (
	"slices"
	"testing"
)

var kinds = []Kind{
	{Name: "upgrade"}, {Name: "add", Workers: 1}, {Name: "remove", Workers: -1},
	{Name: "lost", Accident: true}, {Name: "frozen", Accident: true},
}

func TestDrawnStepsCanBeTakenAndReplayed(t *testing.T) {
	for seed := range uint64(100) {
		steps := Draw(kinds, seed, 40, nil)
		replayed, err := Parse(kinds, Format(steps))
		if err != nil || !slices.Equal(replayed, Draw(kinds, seed, 40, nil)) || steps[0].Kind != kinds[0] {
			t.Fatalf("seed %d draws %v, and replays %v: %v", seed, steps, replayed, err)
		}
		workers := 0
		for i, step := range steps {
			workers += step.Workers
			if workers < 0 || workers > maxWorkers {
				t.Fatalf("%d workers after %v", workers, steps[:i+1])
			}
			if step.Habit == Unrepaired && (!steps[i+1].Accident || steps[i+1].Habit != Plain) {
				t.Fatalf("no repair follows %v", steps[:i+2])
			}
		}
	}
}

func TestDrawPrefersNewPairs(t *testing.T) {
	pairs := Pairs{"upgrade,upgrade": true, "upgrade,add": true, "upgrade,lost": true, "upgrade,retired": true}
	for seed := range uint64(20) {
		if steps := Draw(kinds, seed, 2, pairs); steps[1].Name != "frozen" {
			t.Errorf("seed %d draws %v, want the one new pair that is possible", seed, steps)
		}
	}
	if covered, all := pairs.Covered(kinds); covered != 3 || all != 25 {
		t.Errorf("%d of %d pairs are covered, want 3 of 25", covered, all)
	}
}

func FuzzParse(f *testing.F) {
	for _, bad := range []string{"add", "add:x", "sub:1", "add:1:unrepaired", "lost:1:twice"} {
		if _, err := Parse(kinds, bad); err == nil {
			f.Errorf("%q is accepted", bad)
		}
	}
	f.Add("add:1:twice lost:2:unrepaired frozen:3")
	f.Fuzz(func(t *testing.T, text string) {
		steps, _ := Parse(kinds, text) // none after an error
		if again, err := Parse(kinds, Format(steps)); err != nil || !slices.Equal(again, steps) {
			t.Errorf("%v is read as %v: %v", steps, again, err)
		}
	})
}
