package index

import "github.com/tidwall/btree"

// These types wrap a B-tree, so that importers do not compile its methods. fsm/trees.go has the reason.
type (
	postingTree struct{ tree any }
	counterTree struct{ tree any }
)

var treeOptions = btree.Options{NoLocks: true, Degree: 12}

//go:noinline
func newPostingTree() postingTree {
	return postingTree{btree.NewBTreeGOptions(func(a, b posting) bool {
		if a.term != b.term {
			return a.term.compare(b.term) < 0
		}
		return a.key.Compare(*b.key) < 0
	}, treeOptions)}
}

//go:noinline
func (t postingTree) Get(key posting) (posting, bool) {
	return t.tree.(*btree.BTreeG[posting]).Get(key)
}

//go:noinline
func (t postingTree) Set(item posting) {
	t.tree.(*btree.BTreeG[posting]).Set(item)
}

//go:noinline
func (t postingTree) Delete(key posting) {
	t.tree.(*btree.BTreeG[posting]).Delete(key)
}

//go:noinline
func (t postingTree) Len() int {
	return t.tree.(*btree.BTreeG[posting]).Len()
}

//go:noinline
func (t postingTree) Ascend(from posting, more func(posting) bool) {
	t.tree.(*btree.BTreeG[posting]).Ascend(from, more)
}

//go:noinline
func (t postingTree) Copy() postingTree {
	return postingTree{t.tree.(*btree.BTreeG[posting]).Copy()}
}

//go:noinline
func newCounterTree() counterTree {
	return counterTree{btree.NewBTreeGOptions(func(a, b counter) bool {
		if a.group != b.group {
			return a.group.compare(b.group) < 0
		}
		return a.class < b.class
	}, treeOptions)}
}

//go:noinline
func (t counterTree) Get(key counter) (counter, bool) {
	return t.tree.(*btree.BTreeG[counter]).Get(key)
}

//go:noinline
func (t counterTree) Set(item counter) {
	t.tree.(*btree.BTreeG[counter]).Set(item)
}

//go:noinline
func (t counterTree) Delete(key counter) {
	t.tree.(*btree.BTreeG[counter]).Delete(key)
}

//go:noinline
func (t counterTree) Len() int {
	return t.tree.(*btree.BTreeG[counter]).Len()
}

//go:noinline
func (t counterTree) Ascend(from counter, more func(counter) bool) {
	t.tree.(*btree.BTreeG[counter]).Ascend(from, more)
}

//go:noinline
func (t counterTree) Copy() counterTree {
	return counterTree{t.tree.(*btree.BTreeG[counter]).Copy()}
}
