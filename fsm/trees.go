package fsm

import "github.com/tidwall/btree"

// These types wrap a B-tree, only to save compile time. The compiler generates all methods of a generic type
// in every package that can reach it, even through an unexported field or an inlined call. Those were two thirds of
// the code in a small package that imports this one. So no field and no signature here names the generic type.
type (
	objectTree  struct{ tree any }
	outcomeTree struct{ tree any }
)

var treeOptions = btree.Options{NoLocks: true, Degree: 16}

//go:noinline
func newObjectTree() objectTree {
	return objectTree{btree.NewBTreeGOptions(func(a, b *Object) bool { return a.Key.compare(&b.Key) < 0 }, treeOptions)}
}

//go:noinline
func (t objectTree) Get(key *Object) (*Object, bool) {
	return t.tree.(*btree.BTreeG[*Object]).Get(key)
}

//go:noinline
func (t objectTree) Set(item *Object) {
	t.tree.(*btree.BTreeG[*Object]).Set(item)
}

//go:noinline
func (t objectTree) Load(item *Object) {
	t.tree.(*btree.BTreeG[*Object]).Load(item)
}

//go:noinline
func (t objectTree) Delete(key *Object) {
	t.tree.(*btree.BTreeG[*Object]).Delete(key)
}

//go:noinline
func (t objectTree) Len() int {
	return t.tree.(*btree.BTreeG[*Object]).Len()
}

//go:noinline
func (t objectTree) Scan(more func(*Object) bool) {
	t.tree.(*btree.BTreeG[*Object]).Scan(more)
}

//go:noinline
func (t objectTree) Ascend(from *Object, more func(*Object) bool) {
	t.tree.(*btree.BTreeG[*Object]).Ascend(from, more)
}

//go:noinline
func (t objectTree) Copy() objectTree {
	return objectTree{t.tree.(*btree.BTreeG[*Object]).Copy()}
}

//go:noinline
func newOutcomeTree() outcomeTree {
	return outcomeTree{btree.NewBTreeGOptions(func(a, b *outcomeEntry) bool { return a.id.compare(&b.id) < 0 }, treeOptions)}
}

//go:noinline
func (t outcomeTree) Get(key *outcomeEntry) (*outcomeEntry, bool) {
	return t.tree.(*btree.BTreeG[*outcomeEntry]).Get(key)
}

//go:noinline
func (t outcomeTree) Set(item *outcomeEntry) {
	t.tree.(*btree.BTreeG[*outcomeEntry]).Set(item)
}

//go:noinline
func (t outcomeTree) Delete(key *outcomeEntry) {
	t.tree.(*btree.BTreeG[*outcomeEntry]).Delete(key)
}

//go:noinline
func (t outcomeTree) Len() int {
	return t.tree.(*btree.BTreeG[*outcomeEntry]).Len()
}

//go:noinline
func (t outcomeTree) Ascend(from *outcomeEntry, more func(*outcomeEntry) bool) {
	t.tree.(*btree.BTreeG[*outcomeEntry]).Ascend(from, more)
}

//go:noinline
func (t outcomeTree) Copy() outcomeTree {
	return outcomeTree{t.tree.(*btree.BTreeG[*outcomeEntry]).Copy()}
}
