package claimdata

import (
	"slices"
	"time"

	"k8s.io/apimachinery/pkg/types"

	"github.com/shepherd-project/shepherd/api/volume/volumemove"
)

// A machine that is taken for lost may only be cut off. It then never learns that an heir has got its claim, and its
// label shows an unbroken use. So the command that fills the heir leaves a Handover on each machine that it reaches.
// If a later restore has the cut-off machine and lacks the heir, any of those machines makes the pods wait.
// So does the computer on which that command has run.

// maxHandovers limits those that a machine keeps.
const maxHandovers = 1000

// namesakeSuffix gives the directory on another machine with the same name an ID of its own.
const namesakeSuffix = " (heir)"

// Handover says that a claim has gone on without a directory. Its JSON is a stored format.
// An heir with the lost node's name has the same place. Time is then the Filled of the heir's directory.
type Handover struct {
	Claim types.UID        `json:"claim"`
	Lost  volumemove.Place `json:"lost"`
	Heir  volumemove.Place `json:"heir"`
	Time  time.Time        `json:"time"`
}

// HandoversOf returns those that have led to a claim's directory.
func HandoversOf(claim types.UID, origin volumemove.Origin) (all []Handover) {
	for _, earlier := range origin.After {
		if earlier.Lost {
			all = append(all, Handover{Claim: claim, Lost: earlier.Place, Heir: origin.At, Time: earlier.Until})
		}
	}
	if origin.Snapshot != "" {
		all = append(all, Handover{Claim: claim, Lost: origin.At, Heir: origin.At, Time: origin.Filled})
	}
	return all
}

// MergeHandovers returns the latest one of each claim, lost directory and heir, the oldest first.
func MergeHandovers(lists ...[]Handover) (merged []Handover) {
	all := slices.Concat(lists...)
	slices.SortStableFunc(all, func(a, b Handover) int { return b.Time.Compare(a.Time) })
	seen := map[Handover]bool{}
	for _, h := range all {
		key := Handover{Claim: h.Claim, Lost: h.Lost, Heir: h.Heir}
		if !seen[key] && len(merged) < maxHandovers {
			seen[key] = true
			merged = append(merged, h)
		}
	}
	slices.Reverse(merged)
	return merged
}

// absentHeirs returns the directories that have taken the place of the chain's last copy, on nodes that are not seen.
func (ch *chain) absentHeirs(last *volumemove.Directory) (heirs []volumemove.Directory) {
	for _, h := range ch.Handovers {
		isOwn := h.Lost == last.Place && slices.Contains(ch.uids, h.Claim)
		// The cluster of the backup has gone on with this copy since, or an operator has chosen it.
		isUndone := !h.Time.After(ch.claim.Time) || ch.chosen().After(h.Time)
		wasUsedBefore := len(last.Uses) > 0 && last.Uses[0].From.Before(h.Time)
		switch {
		case !isOwn || isUndone:
		case h.Heir == h.Lost && wasUsedBefore && last.Origin.Filled.Before(h.Time):
			namesake := volumemove.Place{Node: h.Heir.Node, Volume: h.Heir.Volume + namesakeSuffix}
			heirs = append(heirs, volumemove.Directory{Place: namesake, Erased: true})
		case ch.isUnseen(h.Heir.Node) && !ch.has(h.Heir):
			heirs = append(heirs, *ch.at(h.Heir))
		}
	}
	return heirs
}
