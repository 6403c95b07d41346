package index

import (
	"iter"
	"slices"

	"github.com/shepherd-project/shepherd/fsm"
)

// Snapshot is the index of one view. It is immutable and safe for concurrent use.
type Snapshot struct {
	view     *fsm.View
	postings postingTree
	counters counterTree
}

// View is the state that the snapshot indexes.
func (s *Snapshot) View() *fsm.View { return s.view }

// Has reports whether an object is in the set of a term.
func (s *Snapshot) Has(key fsm.Key, t Term) bool { return s.has(&key, t) }

func (s *Snapshot) has(key *fsm.Key, t Term) bool {
	_, found := s.postings.Get(posting{t, key})
	return found
}

// Find yields the objects that are in the sets of all terms, in key order. It takes time in the
// size of the smallest set.
func (s *Snapshot) Find(terms ...Term) iter.Seq[*fsm.Object] {
	return func(yield func(*fsm.Object) bool) {
		if len(terms) == 0 {
			return
		}
		smallest := s.smallest(terms)
		s.scan(smallest, func(key *fsm.Key) bool {
			missing := slices.ContainsFunc(terms, func(t Term) bool { return t != smallest && !s.has(key, t) })
			return missing || yield(s.view.Get(*key))
		})
	}
}

// Count returns the size of a term's set, but at most limit, which is positive.
func (s *Snapshot) Count(t Term, limit int) (n int) {
	s.scan(t, func(*fsm.Key) bool { n++; return n < limit })
	return n
}

// smallest returns a term whose set is small, or at most four times the smallest one.
func (s *Snapshot) smallest(terms []Term) Term {
	for limit := 16; len(terms) > 1; limit *= 4 {
		for _, t := range terms {
			if s.Count(t, limit) < limit {
				return t
			}
		}
	}
	return terms[0]
}

var lowestKey = &fsm.Key{}

func (s *Snapshot) scan(t Term, more func(*fsm.Key) bool) {
	s.postings.Ascend(posting{t, lowestKey}, func(p posting) bool { return p.term == t && more(p.key) })
}

// group yields the counters of a group, by class.
func (s *Snapshot) group(t Term) iter.Seq[counter] {
	return func(yield func(counter) bool) {
		s.counters.Ascend(counter{group: t}, func(c counter) bool { return c.group == t && yield(c) })
	}
}

// NodeUses reports whether a pod on the node refers to a Secret, ConfigMap, ServiceAccount or
// PersistentVolumeClaim.
func (s *Snapshot) NodeUses(node string, key fsm.Key) bool {
	for range s.Find(OnNode(node), Uses(pods, key)) {
		return true
	}
	return false
}
