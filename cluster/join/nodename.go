package join

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"k8s.io/apimachinery/pkg/util/uuid"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/api/wire/rpc"
	"github.com/shepherd-project/shepherd/cluster/pki"
	"github.com/shepherd-project/shepherd/fsm"
)

// A node's name is reserved for one key, and only certificates of that key act for the node:
//
//	no reservation ── join ──> held by a key ── Node deleted ──> revoked
//	                                 ^────── join with a new key ────┘
//
// So revocation needs no dates and nothing in the certificate.
// An administrator can also give a held name to another key: see Reassignment.

const (
	// claimGrace is how long a node's name stays reserved for a machine that
	// joined and never registered a Node.
	claimGrace = 2 * time.Minute

	nodeNamePrefix = "nodename/"
	// noKey holds a revoked name. To older servers it is the key of another machine.
	noKey = "revoked"
	// maxRevoked is how many former keys of a name are remembered. The certificates of older
	// ones stay invalid, unless their key joins again with a token.
	maxRevoked = 8
)

var (
	// ErrNodeName is part of an error if another machine has the node's name.
	ErrNodeName = errors.New("the node name is in use by another machine")
	// ErrRevoked is part of an error if a key's Node was deleted.
	ErrRevoked = errors.New("the node's credentials were revoked")
)

// nodeClaim asks for a node's name.
type nodeClaim struct {
	Node    string `json:"node"`
	KeyHash string `json:"keyHash"`
}

// nodeHolder is the data of a node name's reservation: who may be that node.
type nodeHolder struct {
	Version int       `json:"version"`
	KeyHash string    `json:"keyHash"`
	Time    time.Time `json:"time"`
	Revoked []string  `json:"revoked,omitempty"` // key hashes, the newest last
	// CA is what the node has confirmed of a replacement of the CA.
	CA nodeCA `json:"ca,omitzero"`
}

func nodeReservation(node string) fsm.Key {
	return fsm.Key{Resource: fsm.ReservationResource, Name: nodeNamePrefix + node}
}

// StoredServersKey is the key of the record of which servers a node has stored. It is deleted with the Node.
func StoredServersKey(node string) fsm.Key {
	return fsm.Key{Resource: fsm.ReservationResource, Name: "storedservers/" + node}
}

// ReservedNode returns the node whose name a key reserves, if it is such a key.
func ReservedNode(key fsm.Key) (node string, ok bool) {
	node, ok = strings.CutPrefix(key.Name, nodeNamePrefix)
	return node, ok && key.Resource == fsm.ReservationResource
}

func readHolder(view *fsm.View, node string) (*fsm.Object, nodeHolder, error) {
	o := view.Get(nodeReservation(node))
	if o == nil {
		return nil, nodeHolder{}, nil
	}
	var h nodeHolder
	if err := json.Unmarshal(o.Data, &h); err != nil {
		return o, h, fmt.Errorf("read the reservation of node name %q: %w", node, err)
	}
	return o, h, nil
}

// writeHolder replaces the reservation o, which is nil if there is none.
func writeHolder(node string, o *fsm.Object, h nodeHolder) (change, error) {
	data, err := json.Marshal(h)
	if err != nil {
		return change{}, fmt.Errorf("write the reservation of node name %q: %w", node, err)
	}
	key := nodeReservation(node)
	if o == nil {
		return change{
			pre: []fsm.Precondition{{Key: key, Absent: true}},
			ops: []fsm.Op{{Verb: fsm.Create, Key: key, UID: string(uuid.NewUUID()), Data: data}},
		}, nil
	}
	return change{
		pre: []fsm.Precondition{{Key: key, UID: o.UID, Revision: o.Modified}},
		ops: []fsm.Op{{Verb: fsm.Update, Key: key, UID: o.UID, Data: data}},
	}, nil
}

// CheckNodeKey refuses the certificate of a node if its Node was deleted (ErrRevoked), or if
// another machine has got its name since (ErrNodeName). Both can hold. A name without a
// reservation is not refused, because this replica may lack the newest entries. An empty
// keyHash stands for whichever key holds the name.
func CheckNodeKey(view *fsm.View, node, keyHash string) error {
	o, h, err := readHolder(view, node)
	switch {
	case err != nil || o == nil:
		return err
	case h.KeyHash == noKey:
		return fmt.Errorf("%w when the Node %q was deleted", ErrRevoked, node)
	case h.KeyHash == keyHash || keyHash == "":
		return nil
	case slices.Contains(h.Revoked, keyHash):
		return fmt.Errorf("%w when the Node %q was deleted, and %w", ErrRevoked, node, ErrNodeName)
	}
	return fmt.Errorf("%w: %q has joined again with another key", ErrNodeName, node)
}

// RevokeDeletedNodes returns the command with the revocation of each Node that it removes, so
// that both are applied or neither. The new operations come last.
func RevokeDeletedNodes(view *fsm.View, cmd fsm.Command) (fsm.Command, error) {
	for _, op := range cmd.Ops {
		if op.Verb != fsm.Delete || op.Key.Resource != "nodes" {
			continue
		}
		o, h, _ := readHolder(view, op.Key.Name) // an unreadable reservation is replaced all the same
		if h.KeyHash != "" && h.KeyHash != noKey {
			h.Revoked = append(h.Revoked, h.KeyHash)
		}
		c, err := writeHolder(op.Key.Name, o, nodeHolder{Version: 1, KeyHash: noKey, Revoked: h.Revoked[max(0, len(h.Revoked)-maxRevoked):]})
		if err != nil {
			return cmd, err
		}
		if stored := view.Get(StoredServersKey(op.Key.Name)); stored != nil {
			c.ops = append(c.ops, fsm.Op{Verb: fsm.Delete, Key: stored.Key, UID: stored.UID})
		}
		cmd.Pre, cmd.Ops = slices.Concat(cmd.Pre, c.pre), slices.Concat(cmd.Ops, c.ops)
	}
	return cmd, nil
}

// claimNode reserves a node's name for the machine that has a key. The same machine may
// ask again. Another machine gets the name only after the Node was deleted.
func (g *Gate) claimNode(ctx context.Context, body []byte) *wire.Response {
	var claim nodeClaim
	if err := json.Unmarshal(body, &claim); err != nil || claim.KeyHash == "" {
		return wire.Refusal(http.StatusBadRequest, "malformed claim of a node name")
	}
	// A name that no certificate can have must not be reserved.
	if err := pki.CheckName(claim.Node); err != nil {
		return wire.Refusal(http.StatusBadRequest, fmt.Sprintf("node name %q: %v", claim.Node, err))
	}
	return g.decide(ctx, func(view *fsm.View) (change, error) { return planClaim(view, claim, g.cfg.Cluster.Now()) })
}

func planClaim(view *fsm.View, claim nodeClaim, now time.Time) (change, error) {
	node := fsm.Key{Resource: "nodes", Name: claim.Node}
	o, holder, err := readHolder(view, claim.Node)
	held := o != nil && holder.KeyHash != noKey
	switch {
	case err != nil || holder.KeyHash == claim.KeyHash:
		return change{}, err
	case held && view.Get(node) != nil:
		return change{}, rpc.Errorf(http.StatusConflict, "%v: choose another --node-name for this machine, or delete the Node %q first if "+
			"its machine is permanently lost", ErrNodeName, claim.Node)
	case slices.Contains(holder.Revoked, claim.KeyHash):
		return change{}, rpc.Errorf(http.StatusForbidden, "%v when the Node %q was deleted, so it needs a new key: upgrade its agent, or "+
			"remove agent.key and agent.crt from the directory agent in its data directory", ErrRevoked, claim.Node)
	case held && now.Sub(holder.Time).Abs() < claimGrace: // a wrong clock may have left a time in the future
		return change{}, rpc.Errorf(http.StatusConflict, "%v: it joined a moment ago; choose another --node-name, or wait until %s if "+
			"that machine is permanently lost",
			ErrNodeName, holder.Time.Add(claimGrace).Format(time.RFC3339))
	}
	c, err := writeHolder(claim.Node, o, nodeHolder{Version: 1, KeyHash: claim.KeyHash, Time: now.UTC(), Revoked: holder.Revoked})
	if held {
		c.pre = append(c.pre, fsm.Precondition{Key: node, Absent: true})
	}
	return c, err
}
