package stats

import (
	"slices"
	"testing"
)

func TestPercentile(t *testing.T) {
	for _, c := range []struct {
		samples []int
		p, want int
	}{
		{nil, 50, 0},
		{[]int{7}, 99, 7},
		{[]int{2, 1}, 50, 2},
		{[]int{3, 1, 2}, 0, 1},
		{[]int{3, 1, 2}, 50, 2},
		{[]int{3, 1, 2}, 100, 3},
		{[]int{11, 10, 9, 8, 7, 6, 5, 4, 3, 2, 1}, 90, 10},
	} {
		samples := slices.Clone(c.samples)
		if got := Percentile(samples, c.p); got != c.want {
			t.Errorf("Percentile(%v, %d) = %d, want %d", c.samples, c.p, got, c.want)
		}
		if !slices.Equal(samples, c.samples) {
			t.Errorf("Percentile reordered %v to %v", c.samples, samples)
		}
	}
}
