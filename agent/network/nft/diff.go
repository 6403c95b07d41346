package nft

import "reflect"

type operation int

const (
	addSet operation = iota
	addChain
	deleteElements
	addElements
	clearChain // of its rules
	addRules
	deleteChain
	deleteSet
)

// change is one step of a transaction.
type change struct {
	do       operation
	set      *Set
	chain    *Chain
	elements []Element
}

// diff lists the steps from one table to another, in an order that the kernel accepts: a chain exists
// before a verdict names it, and nothing is deleted while it is in use. It returns false if the table must
// be replaced.
func diff(old, want *Table) (list []change, ok bool) {
	oldSets, sets := byName(old.Sets, setName), byName(want.Sets, setName)
	oldChains, chains := byName(old.Chains, chainName), byName(want.Chains, chainName)
	for i := range want.Sets {
		s := &want.Sets[i]
		if was := oldSets[s.Name]; was == nil {
			list = append(list, change{do: addSet, set: s})
		} else if !was.compatible(s) {
			return nil, false
		}
	}
	for i := range want.Chains {
		c := &want.Chains[i]
		if was := oldChains[c.Name]; was == nil {
			list = append(list, change{do: addChain, chain: c})
		} else if !was.Hook.equal(c.Hook) {
			return nil, false
		}
	}
	for i := range want.Sets {
		s := &want.Sets[i]
		var was []Element
		if o := oldSets[s.Name]; o != nil {
			was = o.Elements
		}
		removed, added := compareElements(was, s.Elements)
		if len(removed) > 0 {
			list = append(list, change{do: deleteElements, set: s, elements: removed})
		}
		if len(added) > 0 {
			list = append(list, change{do: addElements, set: s, elements: added})
		}
	}
	for i := range want.Chains {
		c := &want.Chains[i]
		was := oldChains[c.Name]
		if was != nil && reflect.DeepEqual(was.Rules, c.Rules) {
			continue
		}
		if was != nil && len(was.Rules) > 0 {
			list = append(list, change{do: clearChain, chain: c})
		}
		if len(c.Rules) > 0 {
			list = append(list, change{do: addRules, chain: c})
		}
	}
	return append(list, deleteUnused(old, sets, chains)...), true
}

// deleteUnused deletes the sets and chains that are no longer wanted. It flushes the chains first, because
// their rules may refer to the others.
func deleteUnused(old *Table, sets map[string]*Set, chains map[string]*Chain) (list []change) {
	var last []change
	for i := range old.Chains {
		if c := &old.Chains[i]; chains[c.Name] == nil {
			list = append(list, change{do: clearChain, chain: c})
			last = append(last, change{do: deleteChain, chain: c})
		}
	}
	for i := range old.Sets {
		if s := &old.Sets[i]; sets[s.Name] == nil {
			list = append(list, change{do: deleteSet, set: s})
		}
	}
	return append(list, last...)
}

// compareElements walks through two sorted lists. An element with other data is
// taken away and added: the kernel refuses a second one with the same key.
func compareElements(old, want []Element) (removed, added []Element) {
	for len(old) > 0 && len(want) > 0 {
		switch order := Compare(old[0], want[0]); {
		case order < 0:
			removed, old = append(removed, old[0]), old[1:]
		case order > 0:
			added, want = append(added, want[0]), want[1:]
		default:
			if old[0] != want[0] {
				removed, added = append(removed, old[0]), append(added, want[0])
			}
			old, want = old[1:], want[1:]
		}
	}
	if len(removed) == 0 {
		removed = old
	} else {
		removed = append(removed, old...)
	}
	if len(added) == 0 {
		added = want
	} else {
		added = append(added, want...)
	}
	return removed, added
}
