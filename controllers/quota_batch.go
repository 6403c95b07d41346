package controllers

import (
	"context"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/api/admission"
	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/fsm"
)

const (
	// The size up to which a quotaBatch takes more.
	quotaBatchOps, quotaBatchBytes = 1000, 1 << 20
	// quotaBatchRetries is how often a batch is proposed again without the members that conflict.
	quotaBatchRetries = 8
)

// quotaBatch is the one command of a plan that charges the quotas of a namespace. A command names
// the quotas' versions, so a second one would be refused. Other owners join this one instead.
type quotaBatch struct {
	namespace string
	quota     admission.Quota
	members   []member
}

// quotaBatches are the batches of a plan, by their command in its chains.
type quotaBatches map[*fsm.Command]quotaBatch

// member is one owner's part of a batch.
type member struct {
	commands []fsm.Command
	charged  []object
}

// charge counts a new object, and adds it to charged if it takes anything.
func (b *quotaBatch) charge(kind *resource.Kind, obj object, charged *[]object) error {
	before := b.quota.Charged()
	err := b.quota.Charge(kind, obj, nil)
	if err == nil && b.quota.Charged() > before {
		*charged = append(*charged, obj)
	}
	return err
}

// takes reports whether the command has room for one more member, and would write no key twice.
func (b *quotaBatch) takes(m member) bool {
	ops, size, keys := 0, 0, map[fsm.Key]bool{}
	for i, each := range append([]member{m}, b.members...) {
		for _, command := range each.commands {
			for _, op := range command.Ops {
				if ops, size = ops+1, size+len(op.Data); keys[op.Key] {
					return false
				}
				if i == 0 {
					keys[op.Key] = true
				}
			}
		}
	}
	return ops <= quotaBatchOps && size <= quotaBatchBytes
}

// chain returns the batch's one command.
func (b *quotaBatch) chain() (_ []fsm.Command, err error) {
	var all fsm.Command
	for _, m := range b.members {
		for _, command := range m.commands {
			all.Pre, all.Ops = append(all.Pre, command.Pre...), append(all.Ops, command.Ops...)
		}
	}
	all.Pre, all.Ops, err = b.quota.Append(all.Pre, all.Ops)
	return []fsm.Command{all}, err
}

// addBatch appends the batch's command to the plan.
func (a *admitter) addBatch(b quotaBatch) error {
	if b.empty() {
		return nil
	}
	chain, err := b.chain()
	if a.charged == nil {
		a.charged = quotaBatches{}
	}
	a.out.chains, a.charged[&chain[0]] = append(a.out.chains, chain), b
	return err
}

// empty reports whether the batch has no members. The zero value has none.
func (b *quotaBatch) empty() bool { return len(b.members) == 0 }

// recharge charges the members to the quotas in a newer view, drops those that conflict or no
// longer fit, and returns the command of the rest.
func (b *quotaBatch) recharge(chain *admission.Chain, view *fsm.View, snapshot func() *index.Snapshot, now time.Time) (_ []fsm.Command, err error) {
	if b.quota, err = chain.Quota(view, snapshot, b.namespace, now); err != nil {
		return nil, err
	}
	b.members = slices.DeleteFunc(b.members, func(m member) bool { return !b.readmit(view, m) })
	return b.chain()
}

// runBatch is run for a chain that may be a batch. After a conflict, the members whose decisions
// still hold are charged to the newest quotas and proposed again: one owner cannot stop the others.
func (r *runner) runBatch(ctx context.Context, chain []fsm.Command, b quotaBatch) (applied int, complete bool, err error) {
	applied, complete, err = r.run(ctx, chain)
	for try := 0; !complete && applied == 0 && err == nil && !b.empty() && try < quotaBatchRetries; try++ {
		if chain, err = b.recharge(r.g.Admission, r.g.Store.View(), r.g.Index.Current, r.g.Now()); err == nil && !b.empty() {
			applied, _, err = r.run(ctx, chain)
		}
	}
	return applied, complete, err
}

// readmit charges a member again, unless it conflicts or no longer fits the quotas.
func (b *quotaBatch) readmit(v *fsm.View, m member) bool {
	quota := b.quota.Clone()
	if slices.ContainsFunc(m.commands, func(c fsm.Command) bool { return conflicts(v, c.Pre, c.Ops) }) ||
		slices.ContainsFunc(m.charged, func(obj object) bool { return quota.Charge(resource.ForObject(obj), obj, nil) != nil }) {
		return false
	}
	b.quota = quota
	return true
}

// conflicts predicts whether the state machine would refuse a command.
func conflicts(v *fsm.View, pre []fsm.Precondition, ops []fsm.Op) bool {
	return slices.ContainsFunc(pre, func(p fsm.Precondition) bool {
		o := v.Get(p.Key)
		if o == nil || p.Absent {
			return (o == nil) != p.Absent
		}
		return p.UID != "" && p.UID != o.UID || p.Revision != 0 && p.Revision != o.Modified || p.Live && o.Deleting
	}) || slices.ContainsFunc(ops, func(op fsm.Op) bool { return (v.Get(op.Key) == nil) != (op.Verb == fsm.Create) })
}
