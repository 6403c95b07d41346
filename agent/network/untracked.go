package network

import (
	"slices"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/nft"
)

const setUntracked = "untracked"

// addUntracked has the kernel keep no connections to what the node itself answers at the
// address of a Service, the questions for names above all. Nothing of them is translated,
// and each comes from a port of its own. So they use no conntrack entries, and are answered when
// there is none.
func (r *rules) addUntracked(t *nft.Table) {
	left := r.plan.Left()
	if len(left) == 0 {
		return
	}
	to, from := append(r.fronts().To(setUntracked), &expr.Notrack{}), append(r.fronts().From(setUntracked), &expr.Notrack{})
	t.Sets = append(t.Sets, nft.Set{Name: setUntracked, Key: r.fronts().FrontKey(), Elements: left})
	// It is for the node's pods and its own processes. The kernel would take it from every
	// machine that sends here: such a one could have others flooded with answers, and take the
	// place of the pods.
	strangers := slices.Concat(nft.Rule{
		&expr.Meta{Key: expr.MetaKeyIIFNAME, Register: 1},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: []byte(linkPrefix)},
		&expr.Cmp{Op: expr.CmpOpNeq, Register: 1, Data: []byte("lo\x00")},
	}, r.fronts().To(setUntracked), nft.Rule{&expr.Verdict{Kind: expr.VerdictDrop}})
	t.Chains = append(t.Chains,
		nft.Chain{Name: "asked", Hook: &nft.Hook{Type: "filter", Number: unix.NF_INET_PRE_ROUTING, Priority: beforeTracking}, Rules: []nft.Rule{strangers, to, from}},
		nft.Chain{Name: "answered", Hook: &nft.Hook{Type: "filter", Number: unix.NF_INET_LOCAL_OUT, Priority: beforeTracking}, Rules: []nft.Rule{to, from}},
	)
}
