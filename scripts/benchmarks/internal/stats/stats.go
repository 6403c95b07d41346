// Package stats summarizes the samples of benchmarks.
package stats

import (
	"cmp"
	"slices"
)

// Percentile returns the smallest sample that ranks above p percent of the samples, and the largest
// for 100. It does not interpolate or reorder samples. Without samples it returns zero.
func Percentile[T cmp.Ordered](samples []T, p int) T {
	if len(samples) == 0 {
		var zero T
		return zero
	}
	sorted := slices.Sorted(slices.Values(samples))
	return sorted[min(len(sorted)*p/100, len(sorted)-1)]
}

// Median returns the middle sample, or the smaller of two. Without samples it returns zero.
func Median[T cmp.Ordered](samples []T) (median T) {
	if len(samples) == 0 {
		return median
	}
	return slices.Sorted(slices.Values(samples))[(len(samples)-1)/2]
}
