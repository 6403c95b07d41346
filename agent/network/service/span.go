package service

import (
	"net/netip"
	"slices"

	"github.com/shepherd-project/shepherd/agent/network/nft"
)

// Span is a range of addresses of one family, both ends included.
type Span struct{ First, Last netip.Addr }

// SpanOf returns the addresses of a network.
func SpanOf(n netip.Prefix) Span {
	b := n.Masked().Addr().AsSlice()
	for bit := n.Bits(); bit < 8*len(b); bit++ {
		b[bit/8] |= 0x80 >> (bit % 8)
	}
	last, _ := netip.AddrFromSlice(b)
	return Span{n.Masked().Addr(), last}
}

// Ends returns the first and the last address.
func (s Span) Ends() (first, last netip.Addr) { return s.First, s.Last }

// Contains reports whether the address is in the span.
func (s Span) Contains(ip netip.Addr) bool {
	first, last := s.Ends()
	return !ip.Less(first) && !last.Less(ip)
}

// Intervals returns the spans of one family as the elements of a set.
func Intervals(f nft.Family, spans []Span) []nft.Element {
	out := make([]nft.Element, 0, len(spans))
	for _, s := range spans {
		if first, last := s.Ends(); f.Has(first) {
			out = append(out, nft.At(first).With(nft.At(last)))
		}
	}
	return out
}

// Except returns what is left of a network without others, in order.
func Except(all netip.Prefix, without []netip.Prefix) (left []Span) {
	var holes []Span
	for _, n := range without {
		if all.Overlaps(n) {
			holes = append(holes, SpanOf(n))
		}
	}
	next, end := SpanOf(all).Ends()
	for _, hole := range Union(holes) {
		first, last := hole.Ends()
		if next.Less(first) {
			left = append(left, Span{next, first.Prev()})
		}
		if !last.Less(end) {
			return left
		}
		next = last.Next()
	}
	return append(left, Span{next, end})
}

// Union returns the same addresses as spans that are in order and apart from each other.
func Union(spans []Span) (out []Span) {
	spans = slices.Clone(spans)
	slices.SortFunc(spans, func(a, b Span) int { return a.First.Compare(b.First) })
	for _, s := range spans {
		first, last := s.Ends()
		if n := len(out) - 1; n >= 0 && (out[n].Contains(first) || out[n].Contains(first.Prev())) {
			if !out[n].Contains(last) {
				out[n].Last = last
			}
			continue
		}
		out = append(out, s)
	}
	return out
}
