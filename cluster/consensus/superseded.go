package consensus

import (
	"encoding/json"
	"fmt"
	"time"

	"github.com/hashicorp/raft"
	"k8s.io/apimachinery/pkg/util/uuid"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

// epochStart and epochStep turn a time into a restore epoch, see NextEpoch.
var epochStart = time.Date(2026, 1, 1, 0, 0, 0, 0, time.UTC)

const epochStep = 10 * time.Second

// NextEpoch is the restore epoch that follows the current one. It is made from the
// time, so that a restore of the same backup in a later step of 10 seconds gets a higher
// epoch. If the clock has gone back, it is the current epoch plus one. Revisions
// have space for such epochs until 2068.
func NextEpoch(current uint64, now time.Time) uint64 {
	next := current + 1
	if since := now.Sub(epochStart); since > 0 {
		next = max(next, uint64(since/epochStep))
	}
	return next
}

// Superseded reports whether the server with this ID was left behind when the
// cluster began a new restore epoch.
func Superseded(view *fsm.View, id string) bool {
	o := view.Get(retiredKey(id))
	if o == nil {
		return false
	}
	var r Retired
	return json.Unmarshal(o.Data, &r) == nil && r.Epoch != 0
}

// BeginEpoch moves the store into a new restore epoch, and notes which servers are left
// behind. No Raft may be using the store. With newKeys it forgets which data key is in
// use, because the cluster gets other keys. The state's index grows by one.
func BeginEpoch(store *fsm.Store, epoch uint64, index, term uint64, leave []wire.Server, newKeys bool) error {
	if err := store.Rebase(epoch); err != nil {
		return err
	}
	cmd := fsm.Command{Term: term, Time: store.View().Time().UnixNano()}
	if store.View().Time().IsZero() {
		cmd.Time = 0
	}
	for _, s := range leave {
		key := retiredKey(s.ID)
		data, err := json.Marshal(Retired{Version: 1, ID: s.ID, Address: s.Address, Time: store.View().Time(), Epoch: epoch})
		if err != nil {
			return err
		}
		op := fsm.Op{Verb: fsm.Create, Key: key, UID: string(uuid.NewUUID()), Data: data}
		if o := store.View().Get(key); o != nil {
			op.Verb, op.UID = fsm.Update, o.UID
		}
		cmd.Ops = append(cmd.Ops, op)
	}
	if o := store.View().Get(sealingKey); o != nil && newKeys {
		cmd.Ops = append(cmd.Ops, fsm.Op{Verb: fsm.Delete, Key: sealingKey, UID: o.UID})
	}
	if len(cmd.Ops) == 0 {
		return nil
	}
	switch res := store.Apply(&raft.Log{Index: index, Term: term, Type: raft.LogCommand, Data: fsm.EncodeEntry([]fsm.Command{cmd})}).(type) {
	case []fsm.Result:
		if len(res) == 1 && res[0].Code == fsm.OK {
			return nil
		}
		return fmt.Errorf("mark servers as superseded: %+v", res)
	default:
		return fmt.Errorf("mark servers as superseded: %v", res)
	}
}
