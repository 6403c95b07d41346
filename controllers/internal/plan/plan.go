package plan

import (
	"cmp"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/fsm"
)

// MinWait is the shortest wait before the next reconcile. A deadline that has just
// passed would otherwise make the loop run without a pause.
const MinWait = 10 * time.Millisecond

// ConflictWait is how long a controller waits after a rejected command before it
// plans again, if no change makes it run sooner.
const ConflictWait = 100 * time.Millisecond

// Plan is what a planner has decided. It consists of chains of commands. Chains do not
// depend on each other and may be proposed at the same time. The commands of one chain
// are proposed in order; if one is rejected, the rest of its chain is dropped.
type Plan struct {
	Chains [][]fsm.Command
	// After, if positive, is the longest time until the next pass.
	After time.Duration
	// Problems are errors about single objects. The plan covers all other objects.
	Problems []error

	// Outcomes tell the runner which keys to plan again, and when. Current are the keys that are
	// being planned; none means Everything.
	Outcomes map[fsm.Key]*Outcome
	Current  []fsm.Key

	// Drafts are the changes behind the chains. The admitter makes the final chains from them.
	Drafts []Draft

	// Deferred are the keys in scope that were not planned, and Truncated says that changes were
	// dropped, because the pass had used its budget of bytes.
	Deferred  []fsm.Key
	Truncated bool
	bytes     int
}

// Draft is a chain before admission, and the keys that it is for.
type Draft struct {
	Keys    []fsm.Key
	Changes []*Change
	// Reviewed is set once it has passed all of admission but the quotas.
	Reviewed bool
}

// Outcome is what a plan says about one key. A key that needs nothing has none.
type Outcome struct {
	HasCommands bool
	Blocked     bool // it waits for something, and an event says for what
	After       time.Duration
	Problems    []error
}

// Begin attributes the following changes, problems and deadlines to these keys.
func (p *Plan) Begin(keys ...fsm.Key) { p.Current = append(p.Current[:0], keys...) }

// Record changes the outcomes of the current keys.
func (p *Plan) Record(change func(*Outcome)) {
	if len(p.Current) == 0 {
		p.Begin(Everything)
	}
	if p.Outcomes == nil {
		p.Outcomes = map[fsm.Key]*Outcome{}
	}
	for _, key := range p.Current {
		if p.Outcomes[key] == nil {
			p.Outcomes[key] = &Outcome{}
		}
		change(p.Outcomes[key])
	}
}

// Add appends a chain of the changes that are not empty. If a change has an error, that
// becomes a problem, and the chain ends before this change. It also ends where the plan is full.
func (p *Plan) Add(changes ...*Change) {
	var chain []fsm.Command
	var d Draft
	for _, c := range changes {
		if c.blocked {
			p.Record(func(o *Outcome) { o.Blocked = true })
		}
		if c.Err != nil {
			p.AddProblem(c.Err)
			break
		}
		if len(c.Ops) > 0 {
			p.Record(func(o *Outcome) { o.HasCommands = true })
			if p.bytes >= maxPlanBytes {
				p.Truncated = true
				break
			}
			chain = append(chain, fsm.Command{Pre: c.Pre, Ops: c.Ops}) // the runner sets the term
		}
		if len(c.Ops) > 0 || len(c.Created) > 0 {
			d.Changes = append(d.Changes, c)
			p.bytes += c.Bytes()
		}
	}
	if len(chain) > 0 {
		p.Chains = append(p.Chains, chain)
	}
	if len(d.Changes) > 0 {
		d.Keys = slices.Clone(p.Current)
		p.Drafts = append(p.Drafts, d)
	}
}

// Replace takes the outcomes of some keys from a later plan.
func (p *Plan) Replace(keys []fsm.Key, later *Plan) {
	for _, key := range keys {
		delete(p.Outcomes, key)
	}
	for key, o := range later.Outcomes {
		p.Begin(key)
		p.Record(func(own *Outcome) { *own = *o })
	}
	p.After, p.Problems = Sooner(p.After, later.After), append(p.Problems, later.Problems...)
	p.Deferred, p.Truncated = append(p.Deferred, later.Deferred...), p.Truncated || later.Truncated
}

// AddProblem notes an error about one object, to be logged.
func (p *Plan) AddProblem(err error) {
	p.Problems = append(p.Problems, err)
	p.Record(func(o *Outcome) { o.Problems = append(o.Problems, err) })
}

// RequeueAfter asks for another pass over the current keys within d.
func (p *Plan) RequeueAfter(d time.Duration) {
	d = max(d, time.Millisecond)
	p.After = Sooner(p.After, d)
	p.Record(func(o *Outcome) { o.After = Sooner(o.After, d) })
}

// Sooner returns the shorter of two waits, of which 0 is none.
func Sooner(a, b time.Duration) time.Duration { return min(cmp.Or(a, b), cmp.Or(b, a)) }

// DeleteBatch is how many objects one command removes or releases.
const DeleteBatch = 50
