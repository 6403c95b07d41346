package scheduler

import (
	"math"
	"slices"
)

// score ranks a node for a pod. Its fields are compared in order;
// a node that wins an earlier field is better whatever the later ones say.
//
// Invariant: each preference by itself orders nodes as in kube-scheduler. The weight of pod affinity counts in three
// fields, so that a second attracting pod does not outweigh the spread of the siblings.
type score struct {
	softTaints    int     // PreferNoSchedule taints that the pod does not tolerate: fewer is better
	preferred     int64   // weight of node affinity, and of pod affinity up to each term's weight once: more is better
	spreadPenalty int     // pods that count against soft spread constraints: fewer is better
	repulsion     int64   // by how much pod anti-affinity outweighs pod affinity: less is better
	siblings      int     // pods of the same owner already there or in its zone: fewer is better
	attraction    int64   // weight of pod affinity, for each matching pod: more is better
	free          float64 // points for free CPU and memory, and for images that are there: more is better
	usedSlots     float64 // the share of the pod slots: less is better
}

// better reports whether s beats o.
func (s *score) better(o *score) bool {
	switch {
	case s.softTaints != o.softTaints:
		return s.softTaints < o.softTaints
	case s.preferred != o.preferred:
		return s.preferred > o.preferred
	case s.spreadPenalty != o.spreadPenalty:
		return s.spreadPenalty < o.spreadPenalty
	case s.repulsion != o.repulsion:
		return s.repulsion < o.repulsion
	case s.siblings != o.siblings:
		return s.siblings < o.siblings
	case s.attraction != o.attraction:
		return s.attraction > o.attraction
	case s.free != o.free:
		return s.free > o.free
	}
	return s.usedSlots < o.usedSlots
}

// aboveSiblings keeps the fields that outweigh the spread of the siblings.
func (s score) aboveSiblings() score {
	return score{softTaints: s.softTaints, preferred: s.preferred, spreadPenalty: s.spreadPenalty, repulsion: s.repulsion}
}

// score rates a node that fits.
func (r *request) score(n *node, siblings int) score {
	at := &r.nodeFits.byNode[n.index]
	s := score{softTaints: at.softTaints, preferred: at.preferred, siblings: siblings, free: r.resourcePoints(n)}
	s.usedSlots = n.used[podSlots] / max(n.size[podSlots], 1)
	if len(r.images) > 0 {
		s.free += r.imagePoints(n)
	}
	if len(r.preferred) > 0 {
		r.scorePodAffinity(&s, n)
	}
	if len(r.softSpreads) > 0 {
		s.spreadPenalty = r.spreadPenalty(n)
	}
	return s
}

func (r *request) scorePodAffinity(s *score, n *node) {
	var sum, least, most int64
	for i := range r.preferred {
		c := &r.preferred[i]
		count, _ := c.at(n)
		if c.weight == weightOfRequired {
			s.attraction += int64(count)
			continue
		}
		sum += c.weight * int64(count)
		if c.total > 0 {
			least += min(c.weight, 0)
			most += max(c.weight, 0)
		}
	}
	s.preferred += min(max(sum, least), most)
	s.repulsion = max(-sum, 0)
	s.attraction += sum
}

// maxSizeFactor caps a node's size in the score, as a multiple of the median. Without a cap a huge node
// always looks almost free, and a node that lies about its size would get every unconstrained pod. It is
// still filled completely when the others are full.
const maxSizeFactor = 4

// sizes is an amount of CPU, memory and pod slots.
type sizes [podSlots + 1]float64

// sizeLimit returns the cap on a node's size in the score.
func sizeLimit(nodes []*node) (limit sizes) {
	if len(nodes) == 0 {
		return limit
	}
	column := make([]float64, len(nodes))
	for i := range limit {
		for j, n := range nodes {
			column[j] = n.size[i]
		}
		slices.Sort(column)
		limit[i] = maxSizeFactor * column[(len(column)-1)/2]
	}
	return limit
}

// resourcePoints rates a node with the pod on it, as kube-scheduler does. It gives up to 100 points for free CPU and
// memory. A pod with requests gives up to 100 more for equal requested shares of both.
//
// The points are whole numbers. So nodes that differ little are equal, and the number of their pods decides.
func (r *request) resourcePoints(n *node) float64 {
	freeCPU, requestedCPU := r.shares(n, cpu, assumedCPU)
	freeMemory, requestedMemory := r.shares(n, memory, assumedMemory)
	points := (freeCPU + freeMemory) / 2
	if r.scored[cpu] > 0 || r.scored[memory] > 0 {
		imbalance := math.Abs(requestedCPU-requestedMemory) / 2
		points += int((1 - imbalance) * 100)
	}
	return float64(points)
}

// shares returns what would be free of a resource after its assumed use, and the share that would be requested.
func (r *request) shares(n *node, stated, assumed int) (freePercent int, requested float64) {
	size, taken := n.size[stated], n.used[stated]+r.scored[stated]
	if taken >= size {
		return 0, 1
	}
	if left := size - taken - n.used[assumed] - r.scored[assumed]; left > 0 {
		freePercent = int(left * 100 / size)
	}
	return freePercent, taken / size
}
