// Package defaults sets the fields that a client left out.
package defaults

// Value sets a field that has its zero value.
func Value[T comparable](field *T, value T) {
	var zero T
	if *field == zero {
		*field = value
	}
}

// Pointer sets an optional field that is nil.
func Pointer[T any](field **T, value T) {
	if *field == nil {
		*field = &value
	}
}
