package runner

import (
	"errors"
	"maps"
	"slices"

	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/controllers/internal/res"
	"github.com/shepherd-project/shepherd/fsm"
)

// errStorageQuota is a problem of the whole cluster, not of one object.
var errStorageQuota = errors.New("storage quota exceeded (--max-state-bytes): controllers cannot create some objects")

// creates reports whether the purpose of a command is a new object. Others create only events and
// reservations along the way.
func creates(ops []fsm.Op) bool {
	return ops[0].Verb == fsm.Create || slices.ContainsFunc(ops, func(op fsm.Op) bool { return op.Verb == fsm.Create && op.Key.Resource == res.Pods })
}

// applyStorageQuota drops the creates that would grow the state beyond limit bytes; 0 means
// unlimited. All other commands stay, above all deletions.
func applyStorageQuota(p *plan.Plan, v *fsm.View, limit int64) {
	if limit == 0 {
		return
	}
	free, full := limit-v.Size(), false
	kept := p.Chains[:0]
	for _, chain := range p.Chains {
		for i := range chain {
			growth := v.Growth(chain[i].Ops)
			if growth > free && creates(chain[i].Ops) {
				chain, full = chain[:i], true // the rest of the chain depends on it
				break
			}
			free -= growth
		}
		if len(chain) > 0 {
			kept = append(kept, chain)
		}
	}
	p.Chains = kept
	if full {
		p.Begin(slices.Collect(maps.Keys(p.Outcomes))...)
		p.AddProblem(errStorageQuota)
	}
}
