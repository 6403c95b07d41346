package service

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/nft"
)

// Names of sets and chains.
const (
	SetFronts    = "services"
	SetInside    = "inside"
	setEndpoints = "endpoints"
	setStrangers = "strangers"
	setRefused   = "refused"
	chainRefuse  = "refuse"
	chainLeave   = "leave"
)

// Sets returns the plan's elements in their sets.
func (p *Plan) Sets() []nft.Set {
	front, address := Rules{p.Family}.FrontKey(), p.Family.Address()
	var refused []nft.Element
	if len(p.Chains) > 0 {
		refused = []nft.Element{{Data: nft.Chained(chainRefuse)}}
	}
	return append([]nft.Set{
		{Name: SetFronts, Key: front, Verdicts: true, Counted: true, Elements: p.Fronts},
		{Name: SetInside, Key: front, Verdicts: true, Counted: true, Elements: p.Inside},
		{Name: setEndpoints, Key: append(front, nft.Number), Data: []nft.Type{address, nft.Port}, Elements: p.Endpoints},
		{Name: setStrangers, Key: append(front, address), Interval: true, Elements: p.Strangers},
		{Name: setRefused, Key: []nft.Type{nft.Number}, Verdicts: true, Elements: refused},
	}, p.sessionSets...)
}

// Left are the fronts at which a process of the node itself answers.
func (p *Plan) Left() []nft.Element {
	var out []nft.Element
	for _, e := range p.Fronts {
		if e.Data == nft.Chained(chainLeave) {
			out = append(out, e.WithoutData())
		}
	}
	return out
}

// picking is a way to choose one of count targets, whose numbers begin at first.
type picking struct {
	family           nft.Family
	count, first     uint32
	sticky, sessions bool
}

func (h picking) name() string {
	name := "any-"
	if h.sticky {
		name = "same-"
	}
	if h.sessions {
		name = "session-"
	}
	if h.first != 0 {
		name = "in-" + name
	}
	return fmt.Sprint(name, h.count)
}

// chainsFor returns the chains for all ways that are used, always in the same
// order, and those that the plan's elements may name besides.
func chainsFor(f nft.Family, ways map[picking][16]byte) []nft.Chain {
	out := []nft.Chain{refuse(f), leave}
	order := func(a, b picking) int {
		return cmp.Or(cmp.Compare(a.first, b.first), cmp.Compare(a.count, b.count), cmp.Compare(b2i(a.sticky), b2i(b.sticky)),
			cmp.Compare(b2i(a.sessions), b2i(b.sessions)))
	}
	for _, h := range slices.SortedFunc(maps.Keys(ways), order) {
		out = append(out, h.chain())
	}
	return out
}

// b2i orders false before true.
func b2i(b bool) int {
	if b {
		return 1
	}
	return 0
}

// Refuse answers that nobody is there. A map says so, of which one element is for all: a new
// agent replaces the table, and packets that are on their way through it find its maps empty
// from then on. They have to go on to the new one.
func Refuse() nft.Rule {
	return nft.Rule{
		&expr.Immediate{Register: regKey, Data: nft.Native(0)},
		&expr.Lookup{SourceRegister: regKey, IsDestRegSet: true, DestRegister: unix.NFT_REG_VERDICT, SetName: setRefused},
	}
}

// refuse resets TCP connections: the kernel sends few ICMP messages a second.
func refuse(f nft.Family) nft.Chain {
	return nft.Chain{Name: chainRefuse, Rules: []nft.Rule{
		{
			&expr.Meta{Key: expr.MetaKeyL4PROTO, Register: regKey},
			&expr.Cmp{Op: expr.CmpOpEq, Register: regKey, Data: []byte{unix.IPPROTO_TCP}},
			&expr.Reject{Type: unix.NFT_REJECT_TCP_RST},
		},
		{f.PortUnreachable()},
	}}
}

var leave = nft.Chain{Name: chainLeave, Rules: []nft.Rule{{&expr.Verdict{Kind: expr.VerdictAccept}}}}

// made keeps chains, which are the same for the same way: comparing a plan with
// the one before is then quick.
var made sync.Map // picking -> nft.Chain

// chain picks a target and sends the connection there. A change between the two
// lookups may have taken that target away: then the first one is next.
func (h picking) chain() nft.Chain {
	if c, ok := made.Load(h); ok {
		return c.(nft.Chain)
	}
	r := Rules{h.family}
	pick := []expr.Any{&expr.Numgen{Register: r.regLast(), Modulus: h.count, Type: unix.NFT_NG_RANDOM, Offset: h.first}}
	var rules []nft.Rule
	if h.sessions {
		rules = r.followSession(pick)
	}
	if h.sticky {
		pick = []expr.Any{
			h.family.Load(nft.Source, r.regTarget()),
			&expr.Hash{SourceRegister: r.regTarget(), DestRegister: r.regLast(), Length: h.family.Size(), Modulus: h.count, Seed: 1, Offset: h.first, Type: expr.HashTypeJenkins},
		}
	}
	first := []expr.Any{&expr.Immediate{Register: r.regLast(), Data: nft.Native(h.first)}}
	c, _ := made.LoadOrStore(h, nft.Chain{Name: h.name(), Rules: append(rules, r.translate(pick), r.translate(first), Refuse())})
	return c.(nft.Chain)
}
