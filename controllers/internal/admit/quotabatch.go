package admit

import (
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/api/admission/builtin"
	"github.com/shepherd-project/shepherd/api/index"
	"github.com/shepherd-project/shepherd/api/resource"
	"github.com/shepherd-project/shepherd/controllers/internal/plan"
	"github.com/shepherd-project/shepherd/fsm"
)

// The limits of a QuotaBatch.
const quotaBatchOps, quotaBatchBytes = 1000, 1 << 20

// QuotaBatch is the one command of a plan that charges the quotas of a namespace. A command names
// the quotas' versions, so a second one would be refused. Other owners join this one instead.
type QuotaBatch struct {
	namespace string
	quota     builtin.Quota
	members   []batchMember
}

// QuotaBatches are the batches of a plan, by their command in its chains.
type QuotaBatches map[*fsm.Command]QuotaBatch

// batchMember is one owner's part of a batch.
type batchMember struct {
	commands []fsm.Command
	charged  []plan.Object
}

// charge counts a new object, and adds it to charged if it takes anything.
func (b *QuotaBatch) charge(kind *resource.Kind, obj plan.Object, charged *[]plan.Object) error {
	before := b.quota.Charged()
	err := b.quota.Charge(kind, obj, nil)
	if err == nil && b.quota.Charged() > before {
		*charged = append(*charged, obj)
	}
	return err
}

// accepts reports whether one more member fits into the command, and would write no key twice.
func (b *QuotaBatch) accepts(m batchMember) bool {
	ops, size, keys := 0, 0, map[fsm.Key]bool{}
	for i, each := range append([]batchMember{m}, b.members...) {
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
func (b *QuotaBatch) chain() (_ []fsm.Command, err error) {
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
func (a *Admitter) addBatch(b QuotaBatch) error {
	if b.Empty() {
		return nil
	}
	chain, err := b.chain()
	if a.Batches == nil {
		a.Batches = QuotaBatches{}
	}
	a.out.Chains, a.Batches[&chain[0]] = append(a.out.Chains, chain), b
	return err
}

// Empty reports whether the batch has no members. The zero value has none.
func (b *QuotaBatch) Empty() bool { return len(b.members) == 0 }

// Recharge charges the members to the quotas in a newer view, drops those that conflict or no
// longer fit, and returns the command of the rest.
func (b *QuotaBatch) Recharge(steps *builtin.Steps, view *fsm.View, snapshot func() *index.Snapshot, now time.Time) (_ []fsm.Command, err error) {
	if b.quota, err = steps.Quota(view, snapshot, b.namespace, now); err != nil {
		return nil, err
	}
	b.members = slices.DeleteFunc(b.members, func(m batchMember) bool { return !b.readmit(view, m) })
	return b.chain()
}

// readmit charges a member again, unless it conflicts or no longer fits the quotas.
func (b *QuotaBatch) readmit(v *fsm.View, m batchMember) bool {
	quota := b.quota.Clone()
	if slices.ContainsFunc(m.commands, func(c fsm.Command) bool { return conflicts(v, c.Pre, c.Ops) }) ||
		slices.ContainsFunc(m.charged, func(obj plan.Object) bool { return quota.Charge(resource.ForObject(obj), obj, nil) != nil }) {
		return false
	}
	b.quota = quota
	return true
}

// conflicts predicts whether the state machine would reject a command.
func conflicts(v *fsm.View, pre []fsm.Precondition, ops []fsm.Op) bool {
	return slices.ContainsFunc(pre, func(p fsm.Precondition) bool {
		o := v.Get(p.Key)
		if o == nil || p.Absent {
			return (o == nil) != p.Absent
		}
		return p.UID != "" && p.UID != o.UID || p.Revision != 0 && p.Revision != o.Modified || p.Live && o.Deleting
	}) || slices.ContainsFunc(ops, func(op fsm.Op) bool { return (v.Get(op.Key) == nil) != (op.Verb == fsm.Create) })
}
