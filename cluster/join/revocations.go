package join

import (
	"encoding/json"
	"fmt"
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

// WithRevokedKeys returns the data of a node name's reservation, plus the revoked keys of another version of it.
func WithRevokedKeys(reservation, other []byte) ([]byte, error) {
	var holder, otherHolder nodeHolder
	if err := json.Unmarshal(reservation, &holder); err != nil {
		return nil, fmt.Errorf("read the reservation of a node name: %w", err)
	}
	if err := json.Unmarshal(other, &otherHolder); err != nil {
		return nil, fmt.Errorf("read the reservation of a node name: %w", err)
	}
	missing := slices.DeleteFunc(otherHolder.Revoked, func(key string) bool { return slices.Contains(holder.Revoked, key) })
	if len(missing) == 0 {
		return reservation, nil
	}
	holder.Revoked = append(missing, holder.Revoked...)
	if slices.Contains(holder.Revoked, holder.KeyHash) {
		holder = nodeHolder{Version: 1, KeyHash: noKey, Revoked: holder.Revoked}
	}
	return json.Marshal(holder)
}
