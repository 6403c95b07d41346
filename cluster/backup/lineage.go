package backup

import (
	"encoding/json"
	"fmt"
	"slices"

	"github.com/shepherd-project/shepherd/fsm"
)

// Restores make a tree of a cluster's history. A state's lineage is its path in that tree, so two lineages tell
// which changes both states have seen.

// position counts the changes along one lineage. It is a revision without its epoch, so no restore moves it.
type position uint64

func positionOf(revision uint64) position { return position(revision & (1<<fsm.EpochBits - 1)) }

// branch is one restore in the past of a state. Its JSON is a stored format.
type branch struct {
	Epoch uint64 `json:"epoch"`
	// From is the end of the backup. The changes after it, up to Until, are what the restore has carried over.
	From  position `json:"from"`
	Until position `json:"until"`
	// Read has the revisions of the old servers whose protections the restore has carried over.
	Read []uint64 `json:"read,omitempty"`
}

// restoreRecord is the data at fsm.LastRestoreKey. A restore by v0.11.0 writes no branches.
type restoreRecord struct {
	fsm.Restore
	Branches []branch `json:"branches,omitempty"`
}

type lineage struct {
	branches []branch // the oldest first
	end      position
}

// readLineage takes the object at fsm.LastRestoreKey, or nil, and the revision of its state.
func readLineage(last *fsm.Object, revision uint64) (lineage, error) {
	var record restoreRecord
	if last != nil {
		if err := json.Unmarshal(last.Data, &record); err != nil {
			return lineage{}, fmt.Errorf("read the record of the last restore: %w", err)
		}
	}
	return lineage{branches: record.Branches, end: positionOf(revision)}, nil
}

// shared returns the last position that both lineages have in common.
func (l lineage) shared(other lineage) position {
	common := 0
	for common < min(len(l.branches), len(other.branches)) && l.branches[common].Epoch == other.branches[common].Epoch {
		common++
	}
	return min(l.endBefore(common), other.endBefore(common))
}

func (l lineage) endBefore(branch int) position {
	if branch < len(l.branches) {
		return l.branches[branch].From
	}
	return l.end
}

// branchesAfter reports whether a restore has begun an epoch after this one.
func (l lineage) branchesAfter(epoch uint64) bool {
	return slices.ContainsFunc(l.branches, func(b branch) bool { return b.Epoch > epoch })
}

// wasCarried reports whether a restore has written this version of an object. It may be much older than that restore.
func (l lineage) wasCarried(o *fsm.Object) bool {
	written := positionOf(o.Modified)
	return slices.ContainsFunc(l.branches, func(b branch) bool { return b.From < written && written <= b.Until })
}

// hasRead reports whether a restore has carried over all that an old server knows.
func (l lineage) hasRead(s LaterState) bool {
	covers := func(revision uint64) bool { return revision>>fsm.EpochBits == s.Epoch && revision >= s.Revision }
	return slices.ContainsFunc(l.branches, func(b branch) bool { return slices.ContainsFunc(b.Read, covers) })
}
