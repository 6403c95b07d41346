package fsm

// Resources returns the resources that have objects, sorted. It seeks from each to the next.
func (v *View) Resources() (names []string) {
	for pivot, found := (&Object{}), true; found; {
		found = false
		v.objects.Ascend(pivot, func(o *Object) bool {
			names, found = append(names, o.Key.Resource), true
			pivot = &Object{Key: Key{Resource: o.Key.Resource + "\x00"}}
			return false
		})
	}
	return names
}
