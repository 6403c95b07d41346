package claimdata

import (
	"slices"

	"github.com/shepherd-project/shepherd/api/volume/volumemove"
)

// Resume is for a claim that waits with the choice of an earlier restore. A restore that sees less must not end that
// wait. It goes on unless each disk and node that was missing is seen now, and recorded switches order the candidates.
func (e Evidence) Resume(l Location, earlier *volumemove.Choice) Location {
	current := l.Choice(Waiting{})
	isSeen := func(node string) bool { return node != "" && (e.Unseen == nil || !e.Unseen(node)) }
	l.vanished.Earlier = earlier.Earlier
	for _, c := range earlier.Copies {
		isThis := func(d volumemove.Directory) bool { return !d.Erased && d.ID() == c.ID }
		if fork := slices.IndexFunc(l.Unused, isThis); fork >= 0 {
			l.add(l.Unused[fork])
			l.Unused = slices.Delete(slices.Clone(l.Unused), fork, fork+1)
			continue
		}
		isListed := slices.ContainsFunc(current.Copies, func(other volumemove.Candidate) bool { return other.ID == c.ID })
		wasUnseen := c.Sight == volumemove.OutOfSight
		if isListed || slices.ContainsFunc(e.Directories, isThis) || (wasUnseen && isSeen(c.Node)) {
			continue
		}
		if !wasUnseen {
			c.Sight = volumemove.Vanished
		}
		l.vanished.Copies = append(l.vanished.Copies, c)
	}
	for _, n := range earlier.Nodes {
		isListed := slices.ContainsFunc(current.Nodes, func(other volumemove.UnseenNode) bool { return other.Name == n.Name })
		if !isListed && !isSeen(n.Name) {
			l.vanished.Nodes = append(l.vanished.Nodes, n)
		}
	}
	if l.Newest != nil && l.Waits() {
		l.Candidates = slices.Insert(l.Candidates, 0, *l.Newest)
		l.Newest, l.Contested = nil, true
	}
	return l
}
