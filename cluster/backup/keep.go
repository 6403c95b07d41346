package backup

import (
	"cmp"
	"encoding/json"
	"fmt"

	"k8s.io/apimachinery/pkg/util/uuid"

	"github.com/shepherd-project/shepherd/cluster/backup/internal/retention"
	"github.com/shepherd-project/shepherd/fsm"
)

// Keep says which backups stay.
type Keep = retention.Rule

var defaultKeep = Keep{Newest: 28, Days: 14, Weeks: 8}

// ParseKeep reads the value of --keep.
func ParseKeep(text string) (Keep, error) {
	keep, err := retention.Parse(text)
	if err != nil {
		return keep, keepError(err)
	}
	return keep, nil
}

func keepError(err error) error {
	return fmt.Errorf("--keep: %w; for example, 48,14d,12w keeps the newest 48 backups, and the newest of 14 days and of 12 weeks", err)
}

// keepKey holds the schedule's Keep. v0.10.0 knows only a count, and drops other fields when it writes the
// schedule. So the schedule has a count that reaches as far back as Keep does, and Keep is stored beside it.
var keepKey = fsm.Key{Resource: Resource, Name: "keep"}

// keepRecord is stored in JSON.
type keepRecord struct {
	Version int `json:"version"`
	Keep
	// Count is that of the schedule which was stored with this record. If the schedule has another
	// one, v0.10.0 has since been given a new --keep.
	Count int `json:"count"`
}

// readKeep takes the count of the stored schedule.
func readKeep(view *fsm.View, count int) (Keep, error) {
	var r keepRecord
	if o := view.Get(keepKey); o != nil {
		if err := json.Unmarshal(o.Data, &r); err != nil || r.Version != 1 {
			return Keep{}, errNewerSchedule
		}
	}
	switch count {
	case r.Count:
		return r.Keep, nil
	case defaultKeep.Newest: // the default of v0.10.0 gains the periods
		return defaultKeep, nil
	}
	return Keep{Newest: count}, nil
}

// ops returns the operations that replace the schedule in view with p.
func (p policy) ops(view *fsm.View) ([]fsm.Op, error) {
	p.Count = p.keep.Count(cmp.Or(p.Interval, DefaultInterval))
	keep, err := putOp(view, keepKey, keepRecord{Version: 1, Keep: p.keep, Count: p.Count})
	if err != nil {
		return nil, err
	}
	schedule, err := putOp(view, policyKey, p)
	if err != nil {
		return nil, err
	}
	renewal, err := p.renewalOps(view)
	return append(renewal, keep, schedule), err
}

// putOp returns the operation that creates or updates an object with the JSON of value.
func putOp(view *fsm.View, key fsm.Key, value any) (op fsm.Op, err error) {
	op = fsm.Op{Verb: fsm.Create, Key: key, UID: string(uuid.NewUUID())}
	if o := view.Get(key); o != nil {
		op.Verb, op.UID = fsm.Update, o.UID
	}
	op.Data, err = json.Marshal(value)
	return op, err
}
