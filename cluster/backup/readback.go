package backup

import (
	"context"
	"crypto/sha256"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/shepherd-project/shepherd/cluster/backup/internal/retention"
	"github.com/shepherd-project/shepherd/cluster/consensus"
	"github.com/shepherd-project/shepherd/fsm"
)

// readBackKey lists the backups in S3 that a leader has found intact, so that the next one need
// not download them all. Losing it costs only those downloads.
var readBackKey = fsm.Key{Resource: Resource, Name: "read-back"}

// readBackRecord is stored in JSON.
type readBackRecord struct {
	Version int      `json:"version"`
	Intact  []string `json:"intact"` // see Keeper.fingerprint
}

// recordedIntact returns the fingerprints in the record. One that it cannot read has none.
func recordedIntact(view *fsm.View) []string {
	var r readBackRecord
	if o := view.Get(readBackKey); o == nil || json.Unmarshal(o.Data, &r) != nil || r.Version != 1 {
		return nil
	}
	return r.Intact
}

// fingerprint identifies a backup in this keeper's target.
func (k *Keeper) fingerprint(b savedBackup) string {
	sum := sha256.Sum256(fmt.Appendf(nil, "%s %s/%s %d", k.endpoint, k.target, b.name, b.size))
	return fmt.Sprintf("%x", sum[:8])
}

// counts reports whether a backup counts towards Keep. What this server has read goes before the record.
func (k *Keeper) counts(ctx context.Context, b savedBackup, recorded []string) bool {
	if _, read := k.whole.Load(b); !read && k.kind == KindS3 && slices.Contains(recorded, k.fingerprint(b)) {
		return true
	}
	return k.isWhole(ctx, b)
}

// recordIntact replaces the record with those of the kept backups that are known to be intact.
func (k *Keeper) recordIntact(ctx context.Context, latest savedBackup, kept []savedBackup) {
	if k.propose == nil {
		return
	}
	view := k.cfg.Source.Store.View()
	recorded := recordedIntact(view)
	r := readBackRecord{Version: 1}
	for _, b := range append([]savedBackup{latest}, newestOthers(latest, kept)...) {
		whole, read := k.whole.Load(b)
		id := k.fingerprint(b)
		wasIntactBefore := !read && slices.Contains(recorded, id)
		isIntact := whole == true || wasIntactBefore
		if isIntact && len(r.Intact) < retention.Max {
			r.Intact = append(r.Intact, id)
		}
	}
	if slices.Equal(r.Intact, recorded) {
		return
	}
	op, err := putOp(view, readBackKey, r)
	if err == nil {
		err = k.propose(ctx, op)
	}
	if err != nil && ctx.Err() == nil {
		k.cfg.Logger.Warn("the intact backups were not recorded, so the next leader reads them again", "error", err)
	}
}

// ProposeOn returns a function that commits an operation while the node leads.
func ProposeOn(node *consensus.Node) func(context.Context, fsm.Op) error {
	return func(ctx context.Context, op fsm.Op) error {
		term, _ := node.Leadership() // a follower's Propose fails
		res, err := node.Propose(ctx, fsm.Command{Term: term, Ops: []fsm.Op{op}})
		if err == nil && res.Code != fsm.OK {
			err = fmt.Errorf("the command was refused: %s %s", res.Code, res.Detail)
		}
		return err
	}
}
