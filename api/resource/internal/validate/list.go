package validate

import "k8s.io/apimachinery/pkg/util/validation/field"

// Distinct finds duplicates in a list.
type Distinct map[string]bool

func (d Distinct) Add(value string, at *field.Path) field.ErrorList {
	if d[value] {
		return field.ErrorList{field.Duplicate(at, value)}
	}
	d[value] = true
	return nil
}

// Repeats lists the positions of the items whose key an earlier item has.
func Repeats[T any, K comparable](items []T, key func(T) K) (positions []int) {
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

func ValidateUnique[T any, K comparable](items []T, key func(T) K, at *field.Path) (errs field.ErrorList) {
	for _, i := range Repeats(items, key) {
		errs = append(errs, field.Duplicate(at.Index(i), key(items[i])))
	}
	return errs
}

func Itself[T any](value T) T { return value }
