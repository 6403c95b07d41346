package fault

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/fsm"
)

// lockKey holds the latest fault. Nobody releases the lock: it expires with the fault.
var lockKey = fsm.Key{Resource: "faults.shepherd.internal", Name: "lock"}

type lockRecord struct {
	Fault string    `json:"fault"`
	User  string    `json:"user"`
	Until time.Time `json:"until"` // cluster time
	// Offset is the sum of the cluster time's steps when the lock was taken.
	Offset time.Duration `json:"offset,omitempty"`
	// Since and Victims are missing if a server of an earlier release has taken the lock.
	Since   time.Time `json:"since,omitzero"`
	Victims []string  `json:"victims,omitempty"`
}

// unlocked fails while a fault is active. It returns the expired lock, or nil.
func (in *Injector) unlocked() (*fsm.Object, error) {
	stored := in.Store.View().Get(lockKey)
	if stored == nil {
		return nil, nil
	}
	var held lockRecord
	if err := json.Unmarshal(stored.Data, &held); err != nil {
		return nil, fmt.Errorf("read the fault lock: %w", err)
	}
	until := held.Until.Add(in.Store.View().Steps().Offset - held.Offset) // the fault ends by a monotonic clock
	if left := until.Sub(in.Node.Now()); left > 0 {
		return nil, fmt.Errorf("another drill's fault (%s, started by %s) is active, and a second one could cost the quorum: try again in %v",
			held.Fault, held.User, left.Truncate(time.Second)+time.Second)
	}
	return stored, nil
}

// Recent describes a fault that is active, or has just ended.
type Recent struct {
	// Since is zero, and Victims is empty, if they are not known. Victims has servers and nodes.
	Since, Until time.Time
	Victims      []string
}

// ActiveWithin returns the fault that is active, or was less than that long ago.
func (in *Injector) ActiveWithin(d time.Duration) (_ Recent, active bool) {
	view := in.Store.View()
	var held lockRecord
	if stored := view.Get(lockKey); stored == nil || json.Unmarshal(stored.Data, &held) != nil {
		return Recent{}, false
	}
	until := held.Until.Add(view.Steps().Offset - held.Offset)
	return Recent{held.Since, until, held.Victims}, in.Node.Now().Before(until.Add(d))
}

// victims names the servers and nodes that a fault hits.
func (in *Injector) victims(req *request) []string {
	names := []string{req.Target, req.Server}
	if !req.losesMachine() && req.Name != wire.FaultWorker {
		names = append(names, in.Node.Name())
	}
	return slices.DeleteFunc(names, func(name string) bool { return name == "" })
}

// lock replaces the previous lock by compare-and-swap, and sets the request's deadline.
func (in *Injector) lock(ctx context.Context, previous *fsm.Object, req *request, user string) error {
	life := wire.FaultDelay + req.Duration
	if req.losesMachine() {
		life += machineFaultStart
	}
	req.deadline = time.Now().Add(life)
	now := in.Node.Now()
	data, err := json.Marshal(lockRecord{
		Fault: req.Name, User: user, Until: now.Add(life), Offset: in.Store.View().Steps().Offset,
		Since: now, Victims: in.victims(req),
	})
	if err != nil {
		return err
	}
	pre, op := fsm.Precondition{Key: lockKey, Absent: true}, fsm.Op{Verb: fsm.Create, Key: lockKey, UID: rand.Text(), Data: data}
	if previous != nil {
		pre.Absent, pre.Revision, op.Verb, op.UID = false, previous.Modified, fsm.Update, previous.UID
	}
	switch result, err := in.Node.Propose(ctx, fsm.Command{Term: req.term, Pre: []fsm.Precondition{pre}, Ops: []fsm.Op{op}}); {
	case err != nil:
		return fmt.Errorf("take the fault lock: %w", err)
	case result.Code != fsm.OK:
		return fmt.Errorf("another drill or an election came first (%s): run the drill again", result.Code)
	}
	return nil
}
