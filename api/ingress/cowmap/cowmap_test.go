package cowmap

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
)

func equalInts(a, b int) bool { return a == b }

func TestClonesBehaveAsGoMaps(t *testing.T) {
	const keys = 3 * maxOverlay
	type version struct {
		got  Map[int, int]
		want map[int]int
	}
	random := rand.New(rand.NewPCG(1, 2))
	versions := []version{{want: map[int]int{}}}
	for step := range 500 {
		from := versions[max(0, len(versions)-1-random.IntN(2))]
		next := version{from.got.Clone(), maps.Clone(from.want)}
		for range random.IntN(8) {
			key, value := random.IntN(keys), random.IntN(3)
			if random.IntN(3) == 0 {
				next.got.Delete(key)
				delete(next.want, key)
			} else {
				next.got.Set(key, value)
				next.want[key] = value
			}
		}
		other := versions[max(0, len(versions)-1-random.IntN(5))]
		versions = append(versions, next)
		var differing []int
		for key := range keys {
			want, present := next.want[key]
			if got, has := next.got.Lookup(key); got != want || has != present {
				t.Fatalf("step %d: key %d has %d, %t, want %d, %t", step, key, got, has, want, present)
			}
			if before, existed := other.want[key]; before != want || existed != present {
				differing = append(differing, key)
			}
		}
		if got := slices.Sorted(Diff(other.got, next.got, equalInts)); !slices.Equal(got, differing) {
			t.Fatalf("step %d: the keys %v differ, want %v", step, got, differing)
		}
		if got := Equal(other.got, next.got, equalInts); got != (len(differing) == 0) {
			t.Fatalf("step %d: Equal is %t, and the keys %v differ", step, got, differing)
		}
	}
	for i, v := range versions {
		sizes := []int{v.got.Len(), len(slices.Collect(v.got.Keys()))}
		if !maps.Equal(v.got.Plain(), v.want) || !slices.Equal(sizes, []int{len(v.want), len(v.want)}) {
			t.Fatalf("version %d has become %v with the sizes %v, want %v", i, v.got.Plain(), sizes, v.want)
		}
	}
	if versions[len(versions)-1].got.base == nil {
		t.Error("no overlay was merged")
	}
}

func TestDiffComparesOnlyTheOverlays(t *testing.T) {
	var large Map[int, int]
	for key := range 1000 {
		large.Set(key, 0)
	}
	old := large.Clone()
	now := old.Clone()
	now.Set(7, 1)
	compared := 0
	keys := slices.Collect(Diff(old, now, func(a, b int) bool {
		compared++
		return a == b
	}))
	if !slices.Equal(keys, []int{7}) || compared != 1 {
		t.Errorf("the keys %v differ after %d comparisons, want 7 after one", keys, compared)
	}
}
