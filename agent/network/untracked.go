package network

import (
	"slices"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/nft"
)

const setUntracked = "untracked"

// addUntracked exempts the frontends that the node itself serves, mainly DNS, from conntrack. They need no
// NAT, and each query comes from a new port. So queries use no conntrack entries, and still work when the
// table is full.
func (r *rules) addUntracked(t *nft.Table) {
	passthrough := r.plan.Left()
	if len(passthrough) == 0 {
		return
	}
	to, from := append(r.fronts().To(setUntracked), &expr.Notrack{}), append(r.fronts().From(setUntracked), &expr.Notrack{})
	t.Sets = append(t.Sets, nft.Set{Name: setUntracked, Key: r.fronts().FrontKey(), Elements: passthrough})
	// Invariant: only the node's pods and its own processes reach these frontends. The kernel would accept
	// packets from any machine, which could use the node for DNS amplification, or use up the pods'
	// limits.
	dropExternal := slices.Concat(nft.Rule{
		&expr.Meta{Key: expr.MetaKeyIIFNAME, Register: 1},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: []byte(linkPrefix)},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: []byte("lo\x00")},
	}, r.fronts().To(setUntracked), nft.Rule{&expr.Verdict{Kind: expr.VerdictDrop}})
	t.Chains = append(t.Chains,
		nft.Chain{Name: "asked", Hook: &nft.Hook{Type: "filter", Number: unix.NF_INET_PRE_ROUTING, Priority: beforeTracking}, Rules: []nft.Rule{dropExternal, to, from}},
		nft.Chain{Name: "answered", Hook: &nft.Hook{Type: "filter", Number: unix.NF_INET_LOCAL_OUT, Priority: beforeTracking}, Rules: []nft.Rule{to, from}},
	)
}
