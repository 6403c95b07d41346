package doctor

import (
	"github.com/shepherd-project/shepherd/cmd/internal/finding"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/pending"
)

// allPending adds nothing if nothing waits for the administrator.
func (v *verdict) allPending() {
	if v.pendingErr != nil {
		v.Check("pending", "cluster").Add(finding.Unknown, "not checked: "+v.pendingErr.Error(), "run doctor again")
	}
	for _, task := range v.pending {
		if task.Kind != pending.KindRollback {
			v.Check("pending", task.Kind).Add(finding.Warning, task.Message, task.Remedy)
		}
	}
}
