package scheduler

import "slices"

// score ranks a node for a pod. Its fields are compared in order;
// a node that wins an earlier field is better whatever the later ones say.
type score struct {
	softTaints    int     // PreferNoSchedule taints that the pod does not tolerate: fewer is better
	preferred     int64   // weight of the preferred affinity terms that are met: more is better
	spreadPenalty int     // pods that count against soft spread constraints and preferred anti-affinity: fewer is better
	siblings      int     // pods of the same owner already there or in its zone: fewer is better
	free          float64 // mean free share of cpu and memory after the pod is placed, and more for images that are there: more is better
}

// better reports whether s beats o.
func (s *score) better(o *score) bool {
	if s.softTaints != o.softTaints {
		return s.softTaints < o.softTaints
	}
	if s.preferred != o.preferred {
		return s.preferred > o.preferred
	}
	if s.spreadPenalty != o.spreadPenalty {
		return s.spreadPenalty < o.spreadPenalty
	}
	if s.siblings != o.siblings {
		return s.siblings < o.siblings
	}
	return s.free > o.free
}

// score rates a node that fits.
func (r *request) score(n *node, siblings int) score {
	at := &r.nodeFits.byNode[n.index]
	s := score{softTaints: at.softTaints, preferred: at.preferred, siblings: siblings, free: r.freeShare(n)}
	if len(r.images) > 0 {
		s.free += r.imageScore(n)
	}
	for i := range r.preferred {
		c := &r.preferred[i]
		count, _ := c.at(n)
		if count > 0 {
			s.preferred += c.weight
		}
		if c.weight < 0 {
			s.spreadPenalty += count
		}
	}
	for i := range r.softSpreads {
		c := &r.softSpreads[i]
		skew, ok := c.skew(n)
		if !ok {
			skew = c.total + 1 // worse than any domain
		}
		s.spreadPenalty += max(skew, 0)
	}
	return s
}

// maxSizeFactor caps a node's size in the score, as a multiple of the median. Without a cap a huge node
// always looks almost free, and a node that lies about its size would get every unconstrained pod. It is
// still filled completely when the others are full.
const maxSizeFactor = 4

// sizes is an amount of each scored resource.
type sizes [len(scored)]float64

// sizeLimit returns the cap on a node's size in the score.
func sizeLimit(nodes []*node) (limit sizes) {
	if len(nodes) == 0 {
		return limit
	}
	column := make([]float64, len(nodes))
	for i := range scored {
		for j, n := range nodes {
			column[j] = n.size[i]
		}
		slices.Sort(column)
		limit[i] = maxSizeFactor * column[(len(column)-1)/2]
	}
	return limit
}

// freeShare is the mean of the shares of cpu, memory and pod slots that would
// be left with the pod on the node.
func (r *request) freeShare(n *node) float64 {
	sum := 0.0
	for i, size := range n.size {
		if taken := n.used[i] + r.scored[i]; size > taken {
			sum += (size - taken) / size
		}
	}
	return sum / float64(len(scored))
}
