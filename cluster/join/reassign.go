package join

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	// PathReassignNode takes a Reassignment from an administrator.
	PathReassignNode = wire.PathPrefix + "reassign-node"

	pathReassign = wire.PathPrefix + "gate/reassign-node"
)

// Reassignment reserves a node's name for the key of another machine. The Node, its pods and its volumes stay.
// The former key is refused from then on. It is not revoked, so it can get the name back in the same way.
type Reassignment struct {
	Node    string `json:"node"`
	KeyHash string `json:"keyHash"`
}

func (g *Gate) reassignNode(r *http.Request, to Reassignment) (struct{}, error) {
	return struct{}{}, g.ask(r.Context(), pathReassign, to)
}

// storeReassignment is the leader's half of reassignNode.
func (g *Gate) storeReassignment(ctx context.Context, body []byte) *wire.Response {
	var to Reassignment
	if err := json.Unmarshal(body, &to); err != nil || to.KeyHash == "" || to.KeyHash == noKey {
		return wire.Refusal(http.StatusBadRequest, "malformed reassignment of a node name")
	}
	if err := pki.CheckName(to.Node); err != nil {
		return wire.Refusal(http.StatusBadRequest, fmt.Sprintf("node name %q: %v", to.Node, err))
	}
	return g.decide(ctx, func(view *fsm.View) (change, error) { return planReassignment(view, to, g.cfg.Cluster.Now()) })
}

func planReassignment(view *fsm.View, to Reassignment, now time.Time) (change, error) {
	o, holder, err := readHolder(view, to.Node)
	switch {
	case err != nil || holder.KeyHash == to.KeyHash:
		return change{}, err
	case holder.KeyHash == noKey || slices.Contains(holder.Revoked, to.KeyHash):
		return change{}, rpc.Errorf(http.StatusForbidden, "%v when the Node %q was deleted", ErrRevoked, to.Node)
	}
	return writeHolder(to.Node, o, nodeHolder{Version: 1, KeyHash: to.KeyHash, Time: now.UTC(), Revoked: holder.Revoked})
}
