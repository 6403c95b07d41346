package join

import (
	"slices"

	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/fsm"
)

// Revocations are the keys of an earlier state that a later one has revoked or replaced. A restore of the earlier
// state takes them from the later one, or deletes them if that lacks them.
type Revocations struct {
	Admins, Tokens, Nodes []fsm.Key
}

// RevokedSince compares two states of one cluster.
func RevokedSince(earlier, later *fsm.View) (r Revocations, _ error) {
	if generation := AdminGeneration(later); generation != "" && generation != AdminGeneration(earlier) {
		r.Admins = []fsm.Key{adminGenerationKey}
	}
	for o := range earlier.List(pki.TokenResource, "") {
		if later.Get(o.Key) == nil {
			r.Tokens = append(r.Tokens, o.Key)
		}
	}
	for o := range earlier.List(fsm.ReservationResource, "") {
		node, isNodeName := ReservedNode(o.Key)
		if !isNodeName {
			continue
		}
		_, before, err := readHolder(earlier, node)
		if err != nil {
			return r, err
		}
		_, after, err := readHolder(later, node)
		if err != nil {
			return r, err
		}
		if slices.Contains(after.Revoked, before.KeyHash) {
			r.Nodes = append(r.Nodes, o.Key)
		}
	}
	return r, nil
}
