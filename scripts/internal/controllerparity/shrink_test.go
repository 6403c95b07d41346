package controllerparity

import (
	"slices"
	"testing"
)

// shrink removes steps from failing sequences for as long as they fail. A run on Kubernetes takes minutes, however
// many sequences it has. So prepare gets all candidates of a round at once, before fails is asked about them.
func shrink(failed []sequence, prepare func([]sequence), fails func(sequence) bool) (shrunk []sequence) {
	for len(failed) > 0 {
		var all []sequence
		for _, s := range failed {
			all = append(all, shorter(s)...)
		}
		prepare(all)
		var next []sequence
		for _, s := range failed {
			candidates := shorter(s)
			if i := slices.IndexFunc(candidates, fails); i >= 0 {
				next = append(next, candidates[i])
			} else {
				shrunk = append(shrunk, s)
			}
		}
		failed = next
	}
	return shrunk
}

// shorter returns a sequence without each run of its steps, the shortest results first.
func shorter(s sequence) (candidates []sequence) {
	for removed := len(s.steps) - 1; removed > 0; removed-- {
		for from := range len(s.steps) - removed + 1 {
			steps := slices.Delete(slices.Clone(s.steps), from, from+removed)
			candidates = append(candidates, sequence{name: s.name, steps: steps})
		}
	}
	return candidates
}

func TestShrinkKeepsTheStepsThatFail(t *testing.T) {
	prepared := map[string]bool{}
	prepare := func(candidates []sequence) {
		for _, s := range candidates {
			prepared[s.text()] = true
		}
	}
	fails := func(s sequence) bool {
		return prepared[s.text()] && slices.Contains(s.steps, "b") && slices.Contains(s.steps, "e")
	}
	shrunk := shrink([]sequence{{steps: []string{"a", "b", "c", "d", "e", "f"}}}, prepare, fails)
	if len(shrunk) != 1 || shrunk[0].text() != "b\ne" {
		t.Errorf("shrunk to %v, want the steps b and e", shrunk)
	}
}
