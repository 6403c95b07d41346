package plantest

import (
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
