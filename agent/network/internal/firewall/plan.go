package firewall

import (
	"context"
	"slices"
)

// table is a table of nftables or iptables-legacy, reduced to what decides where our rule goes.
type table struct {
	name   string
	chains map[string][]rule
	bases  []base
	ipv6   bool              // it is for IPv6 alone
	dual   bool              // it is for both families
	names  map[string]string // of the chains that have other keys
	// zoned says that it dispatches by interface to chains with their own default, as firewalld does.
	zoned bool
	// locked says why it cannot be edited, unlock what helps.
	locked, unlock string
	editor
}

// editor changes our rules in one table.
type editor interface {
	// place removes our rules from a chain. Unless at is nowhere, it puts one before rules[at],
	// or at the end.
	place(ctx context.Context, chain string, rules []rule, at int) error
	// command is how an administrator adds such a rule.
	command(chain string) string
}

const nowhere = -1

// base is a chain that packets enter.
type base struct {
	name, hook string
	drops      bool // its policy
	early      bool // it runs before packets have the mark
}

type verdict int

const (
	proceed verdict = iota
	leave           // accept or return
	deny
	jump
)

type rule struct {
	handle      uint64
	verdict     verdict
	target      string // of a jump
	conditional bool   // it has a match other than a rate limit
	limited     bool
	logs        bool
	marked      bool // it matches Mark
	ours        bool
	returns     bool   // in iptables-legacy: it leaves only its chain
	raw         []byte // its entry, or its expressions if the Keeper is detailed
}

func (r rule) admits() bool { return r.marked && r.verdict == leave }

// catchAll finds the rule that denies whatever is left, itself or in the chain that it jumps
// to. The kernel allows no cycles, but a listing during a change may show one.
func (t *table) catchAll(chain string, seen map[string]bool) int {
	if seen[chain] {
		return nowhere
	}
	seen[chain] = true
	for i, r := range t.chains[chain] {
		switch {
		case r.conditional || r.limited:
		case r.verdict == leave:
			return nowhere
		case r.verdict == deny, r.verdict == jump && t.catchAll(r.target, seen) != nowhere:
			return i
		}
	}
	return nowhere
}

// defaultDeny returns the position at which a chain's default deny begins.
func (t *table) defaultDeny(b base) int {
	rules := t.chains[b.name]
	at := t.catchAll(b.name, map[string]bool{})
	acceptsAll := slices.ContainsFunc(rules, func(r rule) bool { return r.verdict == leave && !r.conditional && !r.limited })
	if at == nowhere && b.drops && !acceptsAll {
		at = len(rules)
	}
	if at == nowhere {
		return nowhere
	}
	if first := slices.IndexFunc(rules[:at], func(r rule) bool { return r.verdict == jump }); t.zoned && first >= 0 {
		return first
	}
	// Rules that only log what is about to be denied belong to it.
	for i := at - 1; i >= 0; i-- {
		one := rules[i : i+1]
		if t.count(one, func(r rule) bool { return !r.ours && (r.verdict == leave || r.verdict == deny) }) > 0 {
			break
		}
		if t.count(one, func(r rule) bool { return r.logs }) > 0 {
			at = i
		}
	}
	return at
}

// count counts among the rules and those that they lead to.
func (t *table) count(rules []rule, match func(rule) bool) (n int) {
	seen := map[string]bool{}
	for todo := slices.Clone(rules); len(todo) > 0; todo = todo[1:] {
		r := todo[0]
		if match(r) {
			n++
		}
		if r.verdict == jump && !seen[r.target] {
			seen[r.target] = true
			todo = append(todo, t.chains[r.target]...)
		}
	}
	return n
}

// plan says where our rule belongs in a chain, and whether that is a change.
//
// In a forward chain it comes last before the default deny, so that the administrator's own
// deny rules hold for pods. In the others it goes first: little is marked there, and they often
// end with one reject rule per protocol.
func (t *table) plan(b base, manage bool) (at int, change bool) {
	rules, end := t.chains[b.name], t.defaultDeny(b)
	ours := slices.IndexFunc(rules, func(r rule) bool { return r.ours })
	switch {
	case !manage || end == nowhere || b.early, slices.ContainsFunc(rules[:end], func(r rule) bool { return r.admits() && !r.ours }):
		return nowhere, ours >= 0
	case b.hook == "forward":
		return end, ours < 0 || ours != end-1
	}
	return 0, ours < 0 || ours >= end
}

// describe says what a chain does to marked packets.
func (t *table) describe(b base) Chain {
	rules, end := t.chains[b.name], t.defaultDeny(b)
	c := Chain{Name: t.name + " " + b.name, Hook: b.hook, DefaultDeny: end != nowhere}
	if c.DefaultDeny {
		rules = rules[:end]
	}
	if at := slices.IndexFunc(rules, rule.admits); at >= 0 && !b.early {
		c.Admits, rules = true, rules[:at]
	}
	c.DenyRules = t.count(rules, func(r rule) bool { return r.verdict == deny })
	return c
}
