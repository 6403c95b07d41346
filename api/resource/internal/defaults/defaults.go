package defaults

func SetDefault[T comparable](field *T, value T) {
	var zero T
	if *field == zero {
		*field = value
	}
}

func SetPointer[T any](field **T, value T) {
	if *field == nil {
		*field = &value
	}
}
