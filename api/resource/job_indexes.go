package resource

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// Indexes is a set of completion indexes of a Job, as sorted ranges with gaps between them. Its memory
// is proportional to its text, however large the numbers are.
type Indexes []IndexRange

// IndexRange is from First to Last, both included.
type IndexRange struct{ First, Last int }

// ParseIndexes reads a set like "1,3-5,7". All of it must be below the limit.
func ParseIndexes(text string, limit int) (Indexes, error) {
	if text == "" {
		return nil, nil
	}
	var x Indexes
	for part := range strings.SplitSeq(text, ",") {
		first, last, isRange := strings.Cut(part, "-")
		if !isRange {
			last = first
		}
		a, err := strconv.Atoi(first)
		if err != nil {
			return nil, fmt.Errorf("cannot convert string to integer for index: %q", first)
		}
		b, err := strconv.Atoi(last)
		if err != nil {
			return nil, fmt.Errorf("cannot convert string to integer for index: %q", last)
		}
		switch {
		case b >= limit:
			return nil, fmt.Errorf("too large index: %q", last)
		case a > b || a < 0 || len(x) > 0 && a <= x[len(x)-1].Last:
			return nil, fmt.Errorf("non-increasing order, index: %q", part)
		}
		x = x.add(IndexRange{a, b})
	}
	return x, nil
}

// add appends a range that is not before the last one.
func (x Indexes) add(r IndexRange) Indexes {
	if n := len(x); n > 0 && r.First <= x[n-1].Last+1 {
		x[n-1].Last = max(x[n-1].Last, r.Last)
		return x
	}
	return append(x, r)
}

// With returns the set with one more index.
func (x Indexes) With(i int) Indexes {
	all := append(slices.Clone(x), IndexRange{i, i})
	slices.SortFunc(all, func(a, b IndexRange) int { return cmp.Compare(a.First, b.First) })
	var out Indexes
	for _, r := range all {
		out = out.add(r)
	}
	return out
}

// Below returns the part of the set that is below the limit.
func (x Indexes) Below(limit int) Indexes {
	var out Indexes
	for _, r := range x {
		if r.First < limit {
			out = append(out, IndexRange{r.First, min(r.Last, limit-1)})
		}
	}
	return out
}

// Has reports whether an index is in the set.
func (x Indexes) Has(i int) bool {
	at, _ := slices.BinarySearchFunc(x, i, func(r IndexRange, i int) int { return cmp.Compare(r.Last, i) })
	return at < len(x) && x[at].First <= i
}

// Len is how many indexes the set has.
func (x Indexes) Len() int {
	n := 0
	for _, r := range x {
		n += r.Last - r.First + 1
	}
	return n
}

// String is the form in a Job's status: three and more in a row are written as a range.
func (x Indexes) String() string {
	var parts []string
	for _, r := range x {
		switch r.Last - r.First {
		case 0:
			parts = append(parts, strconv.Itoa(r.First))
		case 1:
			parts = append(parts, strconv.Itoa(r.First), strconv.Itoa(r.Last))
		default:
			parts = append(parts, fmt.Sprintf("%d-%d", r.First, r.Last))
		}
	}
	return strings.Join(parts, ",")
}

// Free returns the first index from i on that is not in the set.
func (x Indexes) Free(i int) int {
	at, _ := slices.BinarySearchFunc(x, i, func(r IndexRange, i int) int { return cmp.Compare(r.Last, i) })
	if at < len(x) && x[at].First <= i {
		return x[at].Last + 1
	}
	return i
}

// Common is how many indexes are in both sets.
func (x Indexes) Common(y Indexes) int {
	n := 0
	for len(x) > 0 && len(y) > 0 {
		n += max(0, min(x[0].Last, y[0].Last)-max(x[0].First, y[0].First)+1)
		if x[0].Last < y[0].Last {
			x = x[1:]
		} else {
			y = y[1:]
		}
	}
	return n
}
