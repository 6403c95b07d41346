package diskspace

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/agent/host/tree"
	"github.com/shepherd-project/shepherd/api/base/input"
)

// maxHolders is how many users a refusal names.
const maxHolders = 3

// Request asks for room before it is written.
type Request struct {
	Purpose Purpose
	Size    tree.Usage
	// Rest estimates the bytes that the same work will ask for later. Only pulled images go for work that cannot end.
	Rest int64
	// IsOpenEnded says that the work is not known to end well. Only pulled images go for it.
	IsOpenEnded bool
	// IsUnattended says that the work repeats by itself. It spares a volume in its grace period. While a claim is held it
	// spares every only copy, because that claim would resume and take the space, round after round.
	IsUnattended bool
	// IsProbe asks only whether Size could fit. Nothing is erased for it.
	IsProbe bool
}

// Refusal is the error for a request that does not fit, even without all kept data that it may erase.
type Refusal struct {
	Scarce Resource
	// Missing is what the request lacks without any erasure. Kept is what erasures could free.
	Free, Missing, Kept int64
	// IsSpared says that Kept would be enough, but does not give way to this kind of request.
	IsSpared bool
	// Holders are the largest users, the largest first.
	Holders []User
}

func (r *Refusal) Error() string {
	amount := input.FormatSize
	if r.Scarce == Inodes {
		amount = func(n int64) string { return fmt.Sprint(n, " inodes") }
	}
	clauses := []string{fmt.Sprintf("the disk has %s free, which is %s too little", amount(r.Free), amount(r.Missing))}
	if r.IsSpared {
		clauses = append(clauses, "kept data has "+amount(r.Kept)+", but is not erased for this now")
	} else if r.Kept > 0 {
		clauses = append(clauses, "deleted volumes, deleted pods' logs and unused images have only "+amount(r.Kept))
	}
	for _, u := range r.Holders {
		clauses = append(clauses, u.Name+" has "+amount(r.Scarce.Of(u.Used)))
	}
	return strings.Join(clauses, "; ")
}

// grant waits for no grace period of a volume if somebody waits for the request.
func (d *Disk) grant(r Request) Plan {
	missing := Excess(r.Size, d.Spare(r.Purpose))
	if missing == (tree.Usage{}) {
		return Plan{}
	}
	need := Excess(missing, d.Erasing)
	if need == (tree.Usage{}) {
		return Plan{Wait: true}
	}
	// Each step takes from what the whole work needs. Otherwise all small volumes would go before a large one that suffices.
	isEligible := func(k Kept) bool { return d.yields(k, r) }
	forWhole := choose(d.Kept, need.Add(tree.Usage{Bytes: r.Rest}), isEligible)
	chosen := forWhole
	if r.Rest > 0 || forWhole == nil {
		names := map[string]bool{}
		for _, k := range forWhole {
			names[k.Name] = true
		}
		chosen = choose(d.Kept, need, func(k Kept) bool { return k.Kind == PulledImage || names[k.Name] })
	}
	switch {
	case chosen == nil:
		return Plan{Refusal: d.refuse(missing.Add(tree.Usage{Bytes: r.Rest}))}
	case r.IsProbe:
		return Plan{}
	}
	return Plan{Erase: chosen, Wait: true}
}

func (d *Disk) yields(k Kept, r Request) bool {
	switch {
	case r.IsOpenEnded:
		return k.Kind == PulledImage
	case r.IsUnattended && d.HoldsAny:
		return k.Kind == PulledImage || k.Kind == Logs
	case r.IsUnattended:
		return k.yieldsToHeadroom()
	}
	return k.yieldsToRequest()
}

func (d *Disk) refuse(missing tree.Usage) *Refusal {
	kept := Reclaimable(d.Kept).Add(d.Erasing)
	isSpared := covers(kept, missing) // nothing else is refused then
	r := Bytes
	if missing.Bytes == 0 || (missing.Bytes <= kept.Bytes && !isSpared) {
		r = Inodes
	}
	holders := slices.DeleteFunc(slices.Clone(d.Users), func(u User) bool { return r.Of(u.Used) < d.Levels(r).Notable() })
	slices.SortStableFunc(holders, func(a, b User) int { return cmp.Compare(r.Of(b.Used), r.Of(a.Used)) })
	return &Refusal{
		Scarce: r, Free: r.Of(d.Free), Missing: r.Of(missing), Kept: r.Of(kept), IsSpared: isSpared,
		Holders: holders[:min(len(holders), maxHolders)],
	}
}
