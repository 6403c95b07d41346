package claimdata

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/api/volume/volumemove"
)

// Waiting is a claim whose pods wait.
type Waiting struct {
	// Claim is NAMESPACE/NAME, and On the volume that it has meanwhile.
	Claim string
	On    volumemove.Place
	// Replicated says that its class is that.
	Replicated bool
	// Measure returns the bytes in a local volume, or 0 if they are unknown. It may be nil.
	Measure func(volumemove.Place) int64
}

// Summary is the table of the candidates, for a plan.
func (l Location) Summary(measure func(volumemove.Place) int64) string {
	return l.Choice(Waiting{Measure: measure}).Table()
}

// Choice returns what an operator must choose among.
func (l Location) Choice(w Waiting) *volumemove.Choice {
	isOwn := func(d volumemove.Directory) bool { return d.Place == w.On && !d.Erased }
	c := &volumemove.Choice{Claim: w.Claim, Earlier: l.vanished.Earlier}
	c.StopFirst = w.Replicated || slices.ContainsFunc(l.Candidates, isOwn)
	for _, node := range slices.Sorted(maps.Keys(l.Unmounted)) {
		c.Nodes = append(c.Nodes, volumemove.UnseenNode{Name: node, Mount: l.Unmounted[node]})
	}
	for _, d := range slices.SortedStableFunc(slices.Values(l.Candidates), lastUsedFirst) {
		if len(c.Copies) == volumemove.MaxNamed {
			w.Measure = nil // the size is not printed
		}
		switch {
		case l.Unmounted[d.Node] != "":
		case d.Volume == "":
			c.Nodes = append(c.Nodes, volumemove.UnseenNode{Name: d.Node})
		case d.Erased:
			c.Copies = append(c.Copies, volumemove.Candidate{ID: d.ID(), Node: d.Node, Sight: volumemove.OutOfSight})
		default:
			c.Copies = append(c.Copies, w.candidateOf(d))
		}
	}
	c.Copies = append(c.Copies, l.vanished.Copies...)
	c.Nodes = append(c.Nodes, l.vanished.Nodes...)
	for _, b := range l.Backups {
		c.Backups = append(c.Backups, volumemove.Candidate{ID: volumemove.CopyID(b.Snapshot), Bytes: b.Bytes, LastUse: b.Time})
	}
	return c
}

// lastUsedFirst keeps an old copy from heading the table, and its limit from hiding the latest one.
func lastUsedFirst(a, b volumemove.Directory) int {
	switch {
	case a.InUse && !b.InUse:
		return -1
	case b.InUse && !a.InUse:
		return 1
	}
	return b.LastUse().Compare(a.LastUse())
}

func (w Waiting) candidateOf(d volumemove.Directory) volumemove.Candidate {
	c := volumemove.Candidate{ID: d.ID(), Node: d.Holder(), InUse: d.InUse, LastUse: d.LastUse(), OrEarlier: len(d.Uses) == 0}
	if len(d.Uses) > 0 {
		c.LastUse = d.Uses[len(d.Uses)-1].To
	}
	switch {
	case d.Replica != nil:
		c.Peer = d.Replica.Peer
		c.Bytes, c.AtMost = d.Replica.Size, true
	case d.Node != "" && w.Measure != nil:
		c.Bytes = w.Measure(d.Place)
	}
	return c
}

// DescribeUnused returns a warning that names the copies which stay unused, or "".
func (l Location) DescribeUnused(claim string) string {
	var places []string
	for _, d := range l.Unused[:min(len(l.Unused), volumemove.MaxNamed)] {
		places = append(places, d.Where()+" ("+d.DescribeUse()+")")
	}
	if len(places) == 0 {
		return ""
	}
	return fmt.Sprintf("other data with the name of claim %s stays unused in %s", claim, strings.Join(places, ", and in "))
}
