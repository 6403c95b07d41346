package workqueue

import "github.com/shepherd-project/shepherd/fsm"

// Sweep goes round the keys of some resources, paced by a budget of work. A slice that costs
// more than is left runs up a debt, so the average holds however large single keys are.
type Sweep struct {
	Resources []string
	// More, if set, adds to them at the start of each round.
	More func(*fsm.View) []string

	round    []string
	resource int     // position
	after    fsm.Key // in that resource
	budget   int
	full     int // rounds to go
}

// Restart begins a full round: one from the first key that ignores the budget. A full round that
// is running ends first, so frequent restarts starve no key.
func (s *Sweep) Restart() {
	if s.Full() {
		s.full = 2
		return
	}
	*s = Sweep{Resources: s.Resources, More: s.More, full: 1}
}

// Full reports whether the round that Restart began is still running.
func (s *Sweep) Full() bool { return s.full > 0 }

// Grant adds to the budget. What was left unspent lapses.
func (s *Sweep) Grant(work int) { s.budget = min(s.budget, 0) + work }

// Spend takes from the budget.
func (s *Sweep) Spend(work int) { s.budget -= work }

// Active reports whether Next should be called.
func (s *Sweep) Active() bool { return s.Full() || s.budget > 0 }

// Next returns up to limit keys. After the last key the sweep rests until the next Grant.
func (s *Sweep) Next(view *fsm.View, limit int) (keys []fsm.Key) {
	if s.round == nil {
		if s.round = s.Resources; s.More != nil {
			s.round = append(s.More(view), s.Resources...)
		}
	}
	for ; s.resource < len(s.round); s.resource, s.after = s.resource+1, (fsm.Key{}) {
		for o := range view.ListAfter(s.round[s.resource], "", s.after) {
			if len(keys) == limit {
				return keys
			}
			keys, s.after = append(keys, o.Key), o.Key
		}
	}
	*s = Sweep{Resources: s.Resources, More: s.More, budget: min(s.budget, 0), full: max(s.full-1, 0)}
	return keys
}
