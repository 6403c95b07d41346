// Package cowmap is a copy-on-write map, for immutable tables in which few entries change at a time.
//
// A Map is a small overlay on a base that it shares with its clones. So Clone copies only the overlay, and Diff
// compares only overlays. The price is a second lookup for each read, and one whole copy and one whole comparison
// for every maxOverlay keys that have changed. Until that copy, the base keeps their earlier values in memory.
package cowmap

import (
	"encoding/json"
	"iter"
	"maps"
	"reflect"
)

// maxOverlay is the size from which Clone merges the overlay into a new base.
const maxOverlay = 64

// A Map maps keys to values. The zero value is empty, and ready for use.
//
// Any number of goroutines may read or clone a Map that nobody changes. Change only a Map of which no copy
// was made by assignment; otherwise change its Clone. Compare with Equal, because reflect.DeepEqual sees the overlay.
type Map[K comparable, V any] struct {
	base    map[K]V // never changes
	overlay map[K]entry[V]
	size    int
}

// An entry that is not present is a tombstone for a key of the base.
type entry[V any] struct {
	value   V
	present bool
}

// A Set is a Map whose values are all true.
type Set[K comparable] = Map[K, bool]

// Of returns a Map with the items, which must not change afterwards.
func Of[K comparable, V any](items map[K]V) Map[K, V] {
	return Map[K, V]{base: items, size: len(items)}
}

// Lookup returns the value of a key, and whether there is one.
func (m Map[K, V]) Lookup(key K) (V, bool) {
	if e, changed := m.overlay[key]; changed {
		return e.value, e.present
	}
	value, present := m.base[key]
	return value, present
}

// Get returns the value of a key, or the zero value.
func (m Map[K, V]) Get(key K) V {
	value, _ := m.Lookup(key)
	return value
}

// Has reports whether a key has a value.
func (m Map[K, V]) Has(key K) bool {
	_, present := m.Lookup(key)
	return present
}

// Len returns the number of keys.
func (m Map[K, V]) Len() int { return m.size }

// All yields the keys and their values, in any order.
func (m Map[K, V]) All() iter.Seq2[K, V] {
	return func(yield func(K, V) bool) {
		for key, e := range m.overlay {
			if e.present && !yield(key, e.value) {
				return
			}
		}
		for key, value := range m.base {
			if _, changed := m.overlay[key]; !changed && !yield(key, value) {
				return
			}
		}
	}
}

// Keys yields the keys, in any order.
func (m Map[K, V]) Keys() iter.Seq[K] {
	return func(yield func(K) bool) {
		for key := range m.All() {
			if !yield(key) {
				return
			}
		}
	}
}

// Plain returns a copy as a Go map.
func (m Map[K, V]) Plain() map[K]V {
	items := make(map[K]V, m.size)
	maps.Insert(items, m.All())
	return items
}

// Set gives a key a value.
func (m *Map[K, V]) Set(key K, value V) {
	if !m.Has(key) {
		m.size++
	}
	m.put(key, entry[V]{value: value, present: true})
}

// Delete removes a key, if it is there.
func (m *Map[K, V]) Delete(key K) {
	if !m.Has(key) {
		return
	}
	m.size--
	if _, inBase := m.base[key]; inBase {
		m.put(key, entry[V]{})
	} else {
		delete(m.overlay, key)
	}
}

func (m *Map[K, V]) put(key K, e entry[V]) {
	if m.overlay == nil {
		m.overlay = map[K]entry[V]{}
	}
	m.overlay[key] = e
}

// Clone returns a shallow copy. A change of either Map leaves the other as it is.
func (m Map[K, V]) Clone() Map[K, V] {
	if len(m.overlay) >= maxOverlay {
		return Of(m.Plain())
	}
	m.overlay = maps.Clone(m.overlay)
	return m
}

// Diff yields each key that only one of the maps has, or whose values are not equal. A value that the maps
// share is taken to be equal to itself.
func Diff[K comparable, V any](a, b Map[K, V], equal func(a, b V) bool) iter.Seq[K] {
	return func(yield func(K) bool) {
		for key := range unsharedKeys(a, b) {
			x, inA := a.Lookup(key)
			y, inB := b.Lookup(key)
			differs := inA != inB || (inA && !equal(x, y))
			if differs && !yield(key) {
				return
			}
		}
	}
}

// unsharedKeys yields each key in which the maps may differ, once.
func unsharedKeys[K comparable, V any](a, b Map[K, V]) iter.Seq[K] {
	switch {
	case !SameMap(a.base, b.base):
		return keysOfEither(a, b)
	case !SameMap(a.overlay, b.overlay):
		return keysOfEither(Of(a.overlay), Of(b.overlay))
	}
	return func(func(K) bool) {}
}

func keysOfEither[K comparable, V any](a, b Map[K, V]) iter.Seq[K] {
	return func(yield func(K) bool) {
		for key := range a.Keys() {
			if !yield(key) {
				return
			}
		}
		for key := range b.Keys() {
			if !a.Has(key) && !yield(key) {
				return
			}
		}
	}
}

// Equal reports whether Diff yields no key.
func Equal[K comparable, V any](a, b Map[K, V], equal func(a, b V) bool) bool {
	if a.size != b.size {
		return false
	}
	for range Diff(a, b, equal) {
		return false
	}
	return true
}

// SameKeys reports whether two maps have the same keys.
func SameKeys[K comparable, V any](a, b Map[K, V]) bool {
	return Equal(a, b, func(V, V) bool { return true })
}

// SameMap reports whether two values are one Go map. An immutable one then needs no comparison.
func SameMap[K comparable, V any](a, b map[K]V) bool {
	return reflect.ValueOf(a).UnsafePointer() == reflect.ValueOf(b).UnsafePointer()
}

// IsZero lets the tag omitzero leave out an empty Map.
func (m Map[K, V]) IsZero() bool { return m.size == 0 }

// MarshalJSON writes the JSON of a Go map.
func (m Map[K, V]) MarshalJSON() ([]byte, error) { return json.Marshal(m.Plain()) }

// UnmarshalJSON reads the JSON of a Go map.
func (m *Map[K, V]) UnmarshalJSON(text []byte) error {
	var items map[K]V
	if err := json.Unmarshal(text, &items); err != nil {
		return err
	}
	*m = Of(items)
	return nil
}
