package scheduler

import (
	"math/rand/v2"
	"slices"
)

// shortlisted is about how many nodes a shortlist has.
const shortlisted = 64

// shortlist is the best nodes for a pod. The next pod of the same owner usually wants the
// same, and within a pass nodes only get worse as pods are placed. So one of these nodes is
// still the best one, unless all of them have become worse than those left out.
type shortlist struct {
	request *request
	// zones are the best nodes of each zone: with every pod of the owner there, all nodes of a
	// zone get worse alike.
	zones []zoneList
	// unfit is why no node fits, after so many pods were placed.
	unfit  *FitError
	placed int
}

type zoneList struct {
	ranked []ranked
	// cut: others fit, too. None of them was better than the limit when the zone had so many
	// siblings.
	cut      bool
	limit    score
	siblings int
}

type ranked struct {
	node  *node
	score score
}

// search looks at all nodes, from a random one on, so that equal ones have equal chances.
func (s *State) search(r *request, random *rand.Rand) *shortlist {
	l := &shortlist{request: r, zones: make([]zoneList, len(s.siblings.zones))}
	if len(s.nodes) == 0 {
		return l
	}
	most := max(shortlisted/max(len(l.zones)-1, 1), 1)
	first := random.IntN(len(s.nodes))
	for i := range s.nodes {
		n := s.nodes[(first+i)%len(s.nodes)]
		if !r.fits(n) {
			continue
		}
		rated := r.score(n, s.siblings.near(n))
		z := &l.zones[s.siblings.zoneOf[n.index]]
		if z.cut && !rated.better(&z.limit) {
			continue
		}
		if z.ranked = append(z.ranked, ranked{n, rated}); len(z.ranked) == 2*most {
			z.shorten(most)
		}
	}
	for i := range l.zones {
		z := &l.zones[i]
		if z.siblings = s.siblings.zones[i]; len(z.ranked) > most {
			z.shorten(most)
		}
	}
	return l
}

// shorten keeps the better ones.
func (z *zoneList) shorten(most int) {
	slices.SortStableFunc(z.ranked, func(a, b ranked) int {
		switch {
		case a.score.better(&b.score):
			return -1
		case b.score.better(&a.score):
			return 1
		}
		return 0
	})
	z.ranked = z.ranked[:most]
	z.cut, z.limit = true, z.ranked[most-1].score
}

// cut reports whether nodes were left out that fit.
func (l *shortlist) cut() bool {
	return slices.ContainsFunc(l.zones, func(z zoneList) bool { return z.cut })
}

// best returns the best node as things are now; nil if none of the list is sure to be it.
func (l *shortlist) best(siblings *siblings, random *rand.Rand) *node {
	var best *node
	var top score
	ties := 0
	for i := range l.zones {
		for _, c := range l.zones[i].ranked {
			if !l.request.fits(c.node) {
				continue
			}
			rated := l.request.score(c.node, siblings.near(c.node))
			switch {
			case best == nil || rated.better(&top):
				best, top, ties = c.node, rated, 1
			case !top.better(&rated):
				// The k-th equal node replaces the choice with probability 1/k.
				if ties++; random.IntN(ties) == 0 {
					best = c.node
				}
			}
		}
	}
	for i := range l.zones {
		z := &l.zones[i]
		limit := z.limit
		limit.siblings += siblings.zones[i] - z.siblings
		if best != nil && z.cut && limit.better(&top) {
			return nil
		}
	}
	return best
}

// same reports whether two pods see every node alike, and whether pods that were placed in
// between can only have made nodes worse for them.
func (r *request) same(o *request) bool {
	attracted := len(r.near) > 0 || slices.ContainsFunc(r.preferred, func(c company) bool { return c.weight > 0 })
	return !attracted && r.volumes == nil && o.volumes == nil && r.nodeFits == o.nodeFits && slices.Equal(r.amounts, o.amounts) && slices.Equal(r.ports, o.ports) && slices.Equal(r.images, o.images) &&
		len(o.near) == 0 && slices.Equal(r.far, o.far) && slices.Equal(r.preferred, o.preferred) && slices.Equal(r.keptOff, o.keptOff) &&
		slices.Equal(r.spreads, o.spreads) && slices.Equal(r.softSpreads, o.softSpreads)
}
