package scheduler

import (
	"math/rand/v2"
	"slices"
)

// shortlistSize is about how many nodes a shortlist has.
const shortlistSize = 64

// shortlist caches the best nodes for a pod, because the next pod of its owner usually has an equal
// request.
//
// Invariant: the cache never yields a worse node than a full search. It is reused only while placements
// can only lower a node's score (see request.same). So no omitted node beats its zone's limit, and a
// listed node that reaches all limits is the best. If there is none, the search is repeated.
//
// The points for resources are the one exception. Another owner's pod can even out an omitted node's CPU and memory,
// and the list misses that gain until the next search.
type shortlist struct {
	request *request
	// zones are the best nodes of each zone: with every pod of the owner there, all nodes of a
	// zone get worse alike.
	zones []zoneList
	// fitError caches why no node fits. It is valid while placed equals State.placed.
	fitError *FitError
	placed   int
}

type zoneList struct {
	ranked []ranked
	// truncated is set if feasible nodes were omitted. None of them scored above limit when the zone had
	// this number of siblings.
	truncated bool
	limit     score
	siblings  int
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
	r.weighSpreads(s.nodes)
	most := max(shortlistSize/max(len(l.zones)-1, 1), 1)
	first := random.IntN(len(s.nodes))
	for i := range s.nodes {
		n := s.nodes[(first+i)%len(s.nodes)]
		if !r.fits(n) {
			continue
		}
		rated := r.score(n, s.siblings.near(n))
		z := &l.zones[s.siblings.zoneOf[n.index]]
		if z.truncated && !rated.better(&z.limit) {
			continue
		}
		if z.ranked = append(z.ranked, ranked{n, rated}); len(z.ranked) == 2*most {
			z.truncate(most)
		}
	}
	for i := range l.zones {
		z := &l.zones[i]
		if z.siblings = s.siblings.zones[i]; len(z.ranked) > most {
			z.truncate(most)
		}
	}
	return l
}

// truncate keeps the best nodes.
func (z *zoneList) truncate(most int) {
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
	z.truncated, z.limit = true, z.ranked[most-1].score
}

// truncated reports whether nodes were left out that fit.
func (l *shortlist) truncated() bool {
	return slices.ContainsFunc(l.zones, func(z zoneList) bool { return z.truncated })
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
		if best != nil && z.truncated && limit.better(&top) {
			return nil
		}
	}
	return best
}

// same reports whether two pods see every node alike, and whether pods that were placed in
// between can only have made nodes worse for them.
func (r *request) same(o *request) bool {
	attracted := len(r.affinity) > 0 || slices.ContainsFunc(r.preferred, func(c affinityTerm) bool { return c.weight >= 0 })
	return !attracted && r.volumes == nil && o.volumes == nil && r.nodeFits == o.nodeFits && slices.Equal(r.amounts, o.amounts) && slices.Equal(r.ports, o.ports) && slices.Equal(r.images, o.images) &&
		len(o.affinity) == 0 && slices.Equal(r.antiAffinity, o.antiAffinity) && slices.Equal(r.preferred, o.preferred) && slices.Equal(r.existingAntiAffinity, o.existingAntiAffinity) &&
		slices.Equal(r.spreads, o.spreads) && slices.Equal(r.softSpreads, o.softSpreads)
}
