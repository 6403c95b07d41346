package plan

import "slices"

// Shrink returns a sublist of faults that still fails, and from which no single fault can be removed.
// It is delta debugging: it removes halves, then quarters, and so on.
func Shrink(faults []Fault, fails func([]Fault) bool) []Fault {
	for size := len(faults); size > 0 && len(faults) > 0; {
		before := len(faults)
		for at := 0; at < len(faults); {
			if fewer := slices.Concat(faults[:at], faults[min(at+size, len(faults)):]); fails(fewer) {
				faults = fewer
			} else {
				at += size
			}
		}
		if size > 1 || len(faults) == before {
			size /= 2
		}
	}
	return faults
}
