package validate

import "k8s.io/apimachinery/pkg/util/validation/field"

// Seen is the set of the values so far, for finding duplicates in a loop.
type Seen map[string]bool

// Add adds a value, and returns an error if it is a duplicate.
func (d Seen) Add(value string, at *field.Path) field.ErrorList {
	if d[value] {
		return field.ErrorList{field.Duplicate(at, value)}
	}
	d[value] = true
	return nil
}

// Duplicates lists the positions of the items whose key an earlier item has.
func Duplicates[T any, K comparable](items []T, key func(T) K) (positions []int) {
	if len(items) < 2 {
		return nil
	}
	seen := make(map[K]bool, len(items))
	for i, item := range items {
		k := key(item)
		if seen[k] {
			positions = append(positions, i)
		}
		seen[k] = true
	}
	return positions
}

// Unique rejects the items whose key an earlier item has.
func Unique[T any, K comparable](items []T, key func(T) K, at *field.Path) (errs field.ErrorList) {
	for _, i := range Duplicates(items, key) {
		errs = append(errs, field.Duplicate(at.Index(i), key(items[i])))
	}
	return errs
}

// Identity is the key function for items that are their own key.
func Identity[T any](value T) T { return value }
