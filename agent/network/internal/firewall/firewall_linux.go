// Package firewall lets the cluster's traffic through the firewalls of other programs.
//
// In netfilter a drop is final: no table can overrule another one. So the agent's own table sets
// Mark on the packets that belong to the cluster, and this package keeps one rule that accepts
// them in each foreign chain that denies by default. That rule never changes, accepts nothing
// without the agent's table, and cannot overrule a NetworkPolicy.
package firewall

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"golang.org/x/sys/unix"
)

const (
	// Mark is a bit of the packet mark.
	Mark = 0x10000000
	// Priority is where it is set: after destination NAT, before filters.
	Priority = -99

	comment = "shepherd-cluster-traffic"
	// maxEdits ends a Sync that races with another program.
	maxEdits = 32
)

// Chain is a chain of a host firewall that can drop packets.
type Chain struct {
	// Name is, for example, "ip filter FORWARD". Hook is input, forward or output.
	Name string `json:"name"`
	Hook string `json:"hook"`
	// DefaultDeny says that it drops or rejects what no rule accepts.
	DefaultDeny bool `json:"defaultDeny"`
	// Admits says that it has a rule that accepts the cluster's traffic.
	Admits bool `json:"admits"`
	// DenyRules counts the specific deny rules that the cluster's traffic has to pass.
	DenyRules int `json:"denyRules"`
	// Cause and Remedy are set if it needs that rule and does not get it.
	Cause  string `json:"cause,omitempty"`
	Remedy string `json:"remedy,omitempty"`
}

// Keeper works in the network namespace of the calling thread, for one caller at a time.
type Keeper struct {
	// Own is the name of the agent's table.
	Own string
	// IPv6 includes the firewalls that are only for IPv6.
	IPv6 bool

	detailed   bool   // rules keep their expressions
	generation uint32 // of the kernel's nftables, when cached was read
	cached     []*table
}

// Sync puts the rule where it is needed, or, without manage, removes it everywhere.
func (k *Keeper) Sync(ctx context.Context, manage bool) ([]Chain, error) {
	tables, err := k.read()
	if err != nil {
		return nil, err
	}
	failed := map[string]error{}
	for i := 0; i < maxEdits && k.editOne(ctx, tables, manage, failed); i++ {
		if tables, err = k.read(); err != nil {
			return nil, err
		}
	}
	var errs []error
	for _, chain := range slices.Sorted(maps.Keys(failed)) {
		errs = append(errs, fmt.Errorf("edit chain %s: %w", chain, failed[chain]))
	}
	why := "the agent could not add one (see its log)"
	if !manage {
		why = "the agent runs with --host-firewall=off"
	}
	return k.report(tables, why), errors.Join(errs...)
}

// editOne tries the first change that is due, and reports whether there was one.
func (k *Keeper) editOne(ctx context.Context, tables []*table, manage bool, failed map[string]error) bool {
	for _, t := range tables {
		for _, b := range t.bases {
			name := t.name + " " + b.name
			if at, change := t.plan(b, manage); change && (k.concerns(t) || !manage) && t.locked == "" && failed[name] == nil {
				if err := t.place(ctx, b.name, t.chains[b.name], at); err != nil && !errors.Is(err, unix.ERESTART) {
					failed[name] = err
				}
				return true
			}
		}
	}
	return false
}

// Inspect changes nothing. Only chains that Sync could not open have a Cause.
func (k *Keeper) Inspect() ([]Chain, error) {
	tables, err := k.read()
	return k.report(tables, ""), err
}

func (k *Keeper) read() ([]*table, error) {
	var tables []*table
	for _, l := range []*legacy{legacy4, legacy6} {
		found, err := l.read()
		if err != nil {
			return nil, fmt.Errorf("read %s-legacy: %w", l.program, err)
		}
		tables = append(tables, found...)
	}
	if err := k.readNFT(); err != nil {
		return nil, fmt.Errorf("read nftables: %w", err)
	}
	return append(tables, k.cached...), nil
}

// report describes the chains. missing says why an editable one lacks the rule.
func (k *Keeper) report(tables []*table, missing string) (chains []Chain) {
	for _, t := range tables {
		if !k.concerns(t) {
			continue
		}
		for _, b := range t.bases {
			c := t.describe(b)
			why, remedy := missing, "add this rule to the firewall's configuration: "+t.command(b.name)
			if b.early {
				why, remedy = "it runs before that traffic is marked", fmt.Sprintf("give the chain a priority above %d", Priority)
			} else if t.locked != "" {
				why, remedy = t.locked, cmp.Or(t.unlock, remedy)
			}
			if c.DefaultDeny && !c.Admits && why != "" {
				c.Cause, c.Remedy = fmt.Sprintf("firewall chain %s denies by default and has no rule for the cluster's traffic: %s", c.Name, why), remedy
			}
			if c.DefaultDeny || c.DenyRules > 0 {
				chains = append(chains, c)
			}
		}
	}
	return chains
}

// concerns reports whether the cluster's traffic passes the table.
func (k *Keeper) concerns(t *table) bool { return k.IPv6 || !t.ipv6 }
