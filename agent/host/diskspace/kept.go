package diskspace

import (
	"cmp"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/agent/host/tree"
)

const (
	// longUse makes a volume likely to have data that matters.
	longUse = 24 * time.Hour
	// gracePeriod is the time in which most mistaken deletions are noticed. An import is not unused yet during it.
	gracePeriod = time.Hour
)

// rank is the order in which kept data goes. What can be fetched again is first, and the likeliest only copy is last.
func (k Kept) rank() int {
	switch {
	case k.Kind == PulledImage:
		return 0
	case k.Kind == Logs:
		return 1
	case k.Kind == Volume && k.UsedFor < longUse:
		return 2
	case k.Kind == ImportedImage:
		return 3
	}
	return 4
}

// yieldsToRequest spares a new import, because the next import of a series would otherwise erase it.
func (k Kept) yieldsToRequest() bool { return k.Kind != ImportedImage || k.Age >= gracePeriod }

func (k Kept) yieldsToHeadroom() bool {
	isInGracePeriod := k.Kind == Volume && k.UsedFor >= longUse && k.Age < gracePeriod
	return k.Kind != ImportedImage && !isInGracePeriod
}

// Reclaimable returns the kept data that counts as free for a request.
func Reclaimable(kept []Kept) tree.Usage { return Sum(inOrder(kept, Kept.yieldsToRequest)) }

// Sum adds up the sizes.
func Sum(kept []Kept) (sum tree.Usage) {
	for _, k := range kept {
		sum = sum.Add(k.Size)
	}
	return sum
}

// inOrder returns the eligible data by rank, and within a rank the oldest first.
func inOrder(kept []Kept, isEligible func(Kept) bool) []Kept {
	eligible := slices.DeleteFunc(slices.Clone(kept), func(k Kept) bool { return !isEligible(k) })
	slices.SortStableFunc(eligible, func(a, b Kept) int {
		return cmp.Or(cmp.Compare(a.rank(), b.rank()), cmp.Compare(b.Age, a.Age))
	})
	return eligible
}

// choose returns what to erase to gain need, or nil if all eligible data is not enough.
//
// It takes data in order until the sum suffices. It then goes back, and spares all that the sum does not need.
func choose(kept []Kept, need tree.Usage, isEligible func(Kept) bool) []Kept {
	var chosen []Kept
	var gain tree.Usage
	for _, k := range inOrder(kept, isEligible) {
		if covers(gain, need) {
			break
		}
		chosen, gain = append(chosen, k), gain.Add(k.Size)
	}
	if !covers(gain, need) {
		return nil
	}
	var sharers []string // of the layers of chosen images
	for i := len(chosen) - 1; i >= 0; i-- {
		k := chosen[i]
		rest := Excess(gain, k.Size)
		switch {
		case covers(rest, need) && !slices.Contains(sharers, k.Name):
			chosen, gain = slices.Delete(chosen, i, i+1), rest
		case k.Kind == Logs: // only a part of them may have to go
			chosen[i].Size = Excess(need, rest)
			gain = rest.Add(chosen[i].Size)
		default:
			sharers = append(sharers, k.After...)
		}
	}
	return chosen
}
