package service

import (
	"slices"

	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/nft"
)

// DNAT is decided once for each conntrack entry. The entry lives as long as a UDP client keeps sending, or
// a TCP client retransmits its SYN. So such entries must be deleted when their endpoint is gone.

// Moved lists the frontends that have lost an endpoint from one plan to the next,
// and new ones for UDP, where clients may have been sending before.
func Moved(old, now *Plan) []Front {
	var out []Front
	was, is := old.Endpoints, now.Endpoints
	for len(was) > 0 || len(is) > 0 {
		var a, b []nft.Element
		switch order := now.compareFronts(was, is); {
		case order < 0:
			a, was = now.cut(was)
		case order > 0:
			b, is = now.cut(is)
		default:
			a, was = now.cut(was)
			b, is = now.cut(is)
		}
		if slices.Equal(a, b) {
			continue
		}
		if len(a) == 0 {
			if f := now.frontOf(&b[0]); f.Protocol == unix.IPPROTO_UDP {
				out = append(out, f)
			}
			continue
		}
		if slices.ContainsFunc(a, func(e nft.Element) bool { return !hasTarget(b, e) }) {
			out = append(out, now.frontOf(&a[0]))
		}
	}
	for f, targets := range old.draining {
		if slices.ContainsFunc(targets, func(t Target) bool { return !slices.Contains(now.draining[f], t) }) {
			out = append(out, f)
		}
	}
	slices.SortFunc(out, Front.compare)
	return slices.Compact(out)
}

// compareFronts orders lists by the frontend that they begin with, an empty one last.
func (p *Plan) compareFronts(a, b []nft.Element) int {
	switch {
	case len(a) == 0:
		return 1
	case len(b) == 0:
		return -1
	}
	return p.frontOf(&a[0]).compare(p.frontOf(&b[0]))
}

// cut takes the endpoints of the first frontend off a list.
func (p *Plan) cut(list []nft.Element) (first, rest []nft.Element) {
	n, f := 1, p.frontOf(&list[0])
	for n < len(list) && p.frontOf(&list[n]) == f {
		n++
	}
	return list[:n], list[n:]
}

// hasTarget reports whether one of the endpoints has the target of another element.
func hasTarget(endpoints []nft.Element, to nft.Element) bool {
	return slices.ContainsFunc(endpoints, func(e nft.Element) bool { return e.Data == to.Data && e.WholeData() == to.WholeData() })
}

// find returns where a frontend is in a sorted list, or else where its endpoints begin.
func find(list []nft.Element, f Front) (int, bool) {
	return slices.BinarySearchFunc(list, f.key().Element(), nft.Compare)
}

// endpoints returns the elements with the targets of a frontend.
func (p *Plan) endpoints(f Front) []nft.Element {
	at, _ := find(p.Endpoints, f)
	if at == len(p.Endpoints) || p.frontOf(&p.Endpoints[at]) != f {
		return nil
	}
	own, _ := p.cut(p.Endpoints[at:])
	return own
}

// Has reports whether the plan routes or rejects a frontend. A nil plan has none.
func (p *Plan) Has(f Front) bool {
	if p == nil {
		return false
	}
	_, known := find(p.Fronts, f)
	return known
}

// Strays reports whether a conntrack entry is stale: its target is no longer a backend of its frontend, and
// does not drain.
func (p *Plan) Strays(f Front, to Target) bool {
	if slices.Contains(p.draining[f], to) {
		return false
	}
	at, known := find(p.Fronts, f)
	return known && p.Fronts[at].Data != nft.Chained(chainPassthrough) && !hasTarget(p.endpoints(f), f.key().With(to.data()))
}
