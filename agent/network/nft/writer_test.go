package nft

import (
	"runtime"
	"testing"

	"github.com/vishvananda/netns"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/scripts/testenv"
)

func newTestWriter(t *testing.T) *Writer {
	testenv.Root(t)
	runtime.LockOSThread() // the thread ends with the test, and its namespace too
	if err := unix.Unshare(unix.CLONE_NEWNET); err != nil {
		t.Fatal(err)
	}
	ns, err := netns.Get()
	if err != nil {
		t.Fatal(err)
	}
	w := NewWriter("test", int(ns))
	t.Cleanup(func() { w.Close(); ns.Close() })
	return w
}

// TestRefusedChange: the kernel refuses a whole transaction for one element that it has
// already. Then the table is filled anew.
func TestRefusedChange(t *testing.T) {
	table := func(chain string) *Table {
		return &Table{Chains: []Chain{{Name: "a"}, {Name: "b"}}, Sets: []Set{
			{Name: "set", Key: []Type{Address}, Verdicts: true, Elements: []Element{{Key: [16]byte{10, 42, 0, 2}, Data: Chained(chain)}}}}}
	}
	w := newTestWriter(t)
	if _, err := w.Sync(table("a")); err != nil {
		t.Fatal(err)
	}
	w.applied.Sets[0].Elements = nil // it is wrong about what is there
	if replaced, err := w.Sync(table("b")); err != nil || !replaced {
		t.Fatalf("filled anew: %t, %v", replaced, err)
	}
	if replaced, err := w.Sync(table("a")); err != nil || replaced {
		t.Errorf("what is there is still not known: filled anew: %t, %v", replaced, err)
	}
}
