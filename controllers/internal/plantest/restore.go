package plantest

import (
	"fmt"
	"time"

	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/fsm"
)

// MarkRestored makes the present objects those of a restore that is not confirmed.
func (c *Cluster) MarkRestored() (confirm func()) {
	c.MustApply((&plan.Change{}).AddOp(fsm.Op{Verb: fsm.Create, Key: fsm.RestoreKey, UID: "restore", Data: []byte("{}")}))
	return func() {
		c.MustApply((&plan.Change{}).AddOp(fsm.Op{Verb: fsm.Delete, Key: fsm.RestoreKey, UID: "restore"}))
	}
}

// MarkRestoredFromBackup is MarkRestored with the record that holds Jobs.
func (c *Cluster) MarkRestoredFromBackup(now time.Time) (confirm func()) {
	data := fmt.Appendf(nil, `{"version":1,"time":%q}`, now.Format(time.RFC3339))
	c.MustApply((&plan.Change{}).AddOp(fsm.Op{Verb: fsm.Create, Key: fsm.LastRestoreKey, UID: "last", Data: data}))
	return c.MarkRestored()
}
