package nft

import (
	"fmt"
	"math/rand/v2"
	"reflect"
	"testing"

	"github.com/google/nftables/expr"
)

// kernel is what nf_tables does with the steps of a transaction, and refuses.
type kernel struct {
	sets   map[string]map[Element]bool
	chains map[string][]Rule
}

func newKernel() *kernel {
	return &kernel{sets: map[string]map[Element]bool{}, chains: map[string][]Rule{}}
}

func (k *kernel) apply(steps []change) error {
	for _, s := range steps {
		if err := k.step(s); err != nil {
			return fmt.Errorf("step %v: %w", s, err)
		}
	}
	return nil
}

func (k *kernel) step(s change) error {
	switch s.do {
	case addSet:
		if k.sets[s.set.Name] != nil {
			return fmt.Errorf("set is there")
		}
		k.sets[s.set.Name] = map[Element]bool{}
	case deleteSet:
		for _, rules := range k.chains {
			for _, r := range rules {
				if r[0].(*expr.Lookup).SetName == s.set.Name {
					return fmt.Errorf("set is in use")
				}
			}
		}
		delete(k.sets, s.set.Name)
	case addChain:
		if _, ok := k.chains[s.chain.Name]; ok {
			return fmt.Errorf("chain is there")
		}
		k.chains[s.chain.Name] = nil
	case deleteChain:
		for _, set := range k.sets {
			for e := range set {
				if chainOf(e.Data) == s.chain.Name {
					return fmt.Errorf("chain is in use")
				}
			}
		}
		if len(k.chains[s.chain.Name]) > 0 {
			return fmt.Errorf("chain is not empty")
		}
		delete(k.chains, s.chain.Name)
	case clearChain:
		k.chains[s.chain.Name] = nil
	case addRules:
		for _, r := range s.chain.Rules {
			if k.sets[r[0].(*expr.Lookup).SetName] == nil {
				return fmt.Errorf("set of a rule is missing")
			}
		}
		k.chains[s.chain.Name] = append(k.chains[s.chain.Name], s.chain.Rules...)
	case addElements, deleteElements:
		return k.elements(s)
	}
	return nil
}

func (k *kernel) elements(s change) error {
	set := k.sets[s.set.Name]
	for _, e := range s.elements {
		if s.set.Interval && s.do == addElements {
			for other := range set {
				if other.Key[0] == e.Key[0] && other.Key[15] <= e.Data[3] && e.Key[15] <= other.Data[3] {
					return fmt.Errorf("a range overlaps another one")
				}
			}
			set[e] = true
			continue
		}
		if s.do == deleteElements {
			if !set[e] {
				return fmt.Errorf("element is not there")
			}
			delete(set, e)
			continue
		}
		for other := range set {
			if other.Key == e.Key {
				return fmt.Errorf("element is there")
			}
		}
		if _, ok := k.chains[chainOf(e.Data)]; !ok {
			return fmt.Errorf("chain of a verdict is missing")
		}
		set[e] = true
	}
	return nil
}

// randomRanges are some for each of a few fronts, which do not overlap.
func randomRanges(r *rand.Rand) (list []Element) {
	for front := range 3 {
		for next := r.IntN(9); next < 40; next += 1 + r.IntN(9) {
			first := next
			next += r.IntN(9)
			list = append(list, Element{Key: [16]byte{byte(front), 15: byte(first)}, Data: [16]byte{3: byte(next)}})
		}
	}
	return list
}

// randomTable has verdicts to chains whose rules look at sets, and ranges.
func randomTable(r *rand.Rand) *Table {
	t := &Table{}
	for i := range 4 {
		if r.IntN(3) > 0 {
			t.Chains = append(t.Chains, Chain{Name: fmt.Sprint("c", i)})
		}
	}
	for i := range 4 {
		if len(t.Chains) == 0 || r.IntN(3) == 0 {
			continue
		}
		s := Set{Name: fmt.Sprint("s", i), Verdicts: true}
		for range r.IntN(12) {
			s.Elements = append(s.Elements, Element{Key: [16]byte{byte(r.IntN(8))}, Data: Chained(t.Chains[r.IntN(len(t.Chains))].Name)})
		}
		s.Elements = Sort(s.Elements)
		t.Sets = append(t.Sets, s)
	}
	if r.IntN(3) > 0 {
		t.Sets = append(t.Sets, Set{Name: "ranges", Key: []Type{Address, Protocol, Port, Address}, Interval: true, Elements: randomRanges(r)})
	}
	for i := range t.Chains {
		for range r.IntN(3) {
			if len(t.Sets) > 0 {
				t.Chains[i].Rules = append(t.Chains[i].Rules, Rule{&expr.Lookup{SetName: t.Sets[r.IntN(len(t.Sets))].Name}})
			}
		}
	}
	return t
}

// TestChangesMakeTheSameTable: however a table came to be, it holds what it would
// if it had been filled anew.
func TestChangesMakeTheSameTable(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 2))
	k, was := newKernel(), &Table{}
	for range 3000 {
		want := randomTable(r)
		steps, ok := diff(was, want)
		if !ok {
			t.Fatal("not possible in place")
		}
		if err := k.apply(steps); err != nil {
			t.Fatalf("from %+v to %+v: %v", was, want, err)
		}
		replaced, steps := newKernel(), nil
		steps, _ = diff(&Table{}, want)
		if err := replaced.apply(steps); err != nil {
			t.Fatal(err)
		}
		if !reflect.DeepEqual(k, replaced) {
			t.Fatalf("from %+v to %+v:\n%+v\n%+v", was, want, k, replaced)
		}
		if steps, ok := diff(want, want); !ok || len(steps) > 0 {
			t.Fatalf("%d steps without a change", len(steps))
		}
		was = want
	}
}

func TestSetsOfAnotherKindAreMadeAnew(t *testing.T) {
	old := &Table{Sets: []Set{{Name: "a", Key: []Type{Address}}}, Chains: []Chain{{Name: "c", Hook: &Hook{Type: "nat"}}}}
	for _, want := range []*Table{
		{Sets: []Set{{Name: "a", Key: []Type{Port}}}},
		{Chains: []Chain{{Name: "c", Hook: &Hook{Type: "filter"}}}},
		{Chains: []Chain{{Name: "c"}}},
	} {
		if _, ok := diff(old, want); ok {
			t.Errorf("%+v was changed into %+v in place", old, want)
		}
	}
}
