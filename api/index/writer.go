package index

import (
	"slices"

	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

// posting says that an object is in the set of a term.
type posting struct {
	term Term
	key  *fsm.Key
}

// counter is a sum over objects. Those of one group are read together.
type counter struct {
	group Term
	class string
	n     int64
	// sample is the decoded form of class, if readers need one.
	sample any
}

// entry is what one object has put into the trees, kept so that it can be taken out again.
type entry struct {
	key      *fsm.Key
	terms    []Term // sorted
	counters []counter
	node     string
	shape    *shape
}

// writer changes the trees. It is for one goroutine at a time.
type writer struct {
	postings postingTree
	counters counterTree
	entries  map[Term]*entry // by the hash of the key
	shapes   map[Term]*shape
}

func newWriter() *writer {
	return &writer{postings: newPostingTree(), counters: newCounterTree(), entries: map[Term]*entry{}, shapes: map[Term]*shape{}}
}

func (w *writer) snapshot(view *fsm.View) *Snapshot {
	return &Snapshot{view: view, postings: w.postings.Copy(), counters: w.counters.Copy()}
}

// diff goes from one view, which may be nil, to another. Views share the objects that have not
// changed, so only the others are decoded.
func (w *writer) diff(from, to *fsm.View) {
	for _, e := range w.entries {
		if to.Get(*e.key) == nil {
			w.set(*e.key, nil, uncached)
		}
	}
	for o := range to.All() {
		if from == nil || from.Get(o.Key) != o {
			w.set(o.Key, o, uncached)
		}
	}
}

func indexed(key fsm.Key) bool { return !key.Internal() && key.Resource != "events" }

// set indexes the newest version of an object; nil if it is gone.
func (w *writer) set(key fsm.Key, stored *fsm.Object, decoder *resource.Decoder) {
	if !indexed(key) {
		return
	}
	id := term(key.Resource, key.Namespace, key.Name)
	old := w.entries[id]
	if old == nil {
		old = &entry{key: new(key)}
	}
	now := &entry{key: old.key}
	if stored != nil {
		w.describe(now, stored, decoder)
	}
	for _, t := range old.terms {
		if !now.has(t) {
			w.postings.Delete(posting{t, old.key})
		}
	}
	for _, t := range now.terms {
		if !old.has(t) {
			w.postings.Set(posting{t, now.key})
		}
	}
	if !slices.Equal(old.counters, now.counters) {
		w.count(1, now.counters...)
		w.count(-1, old.counters...)
	}
	if old.shape != now.shape || old.node != now.node {
		w.countShape(now, 1)
		w.countShape(old, -1)
	}
	if w.entries[id] = now; len(now.terms) == 0 && len(now.counters) == 0 && now.shape == nil {
		delete(w.entries, id)
	}
}

func (e *entry) has(t Term) bool {
	_, found := slices.BinarySearchFunc(e.terms, t, Term.compare)
	return found
}

// count adds counters, or subtracts them for a sign of -1.
func (w *writer) count(sign int64, counters ...counter) {
	for _, c := range counters {
		before, _ := w.counters.Get(c)
		if c.n = before.n + sign*c.n; c.n == 0 {
			w.counters.Delete(c)
		} else {
			w.counters.Set(c)
		}
	}
}
