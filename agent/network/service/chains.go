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
	SetFronts            = "services"
	SetInside            = "inside"
	SetClusterIPs        = "cluster-ips"
	setDeniedAtNodePorts = "port-strangers"
	setEndpoints         = "endpoints"
	setDeniedSources     = "strangers"
	setRefused           = "refused"
	chainRefuse          = "refuse"
	chainPassthrough     = "leave"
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
		{Name: setDeniedSources, Key: append(front, address), Interval: true, Elements: p.Strangers},
		{Name: setDeniedAtNodePorts, Key: append(front, address), Interval: true, Elements: p.NodePortStrangers},
		{Name: SetClusterIPs, Key: []nft.Type{address}, Elements: p.ClusterIPs},
		{Name: setRefused, Key: []nft.Type{nft.Number}, Verdicts: true, Elements: refused},
	}, p.sessionSets...)
}

// Left returns the passthrough frontends: those without DNAT, which a process of the node serves.
func (p *Plan) Left() []nft.Element {
	var out []nft.Element
	for _, e := range p.Fronts {
		if e.Data == nft.Chained(chainPassthrough) {
			out = append(out, e.WithoutData())
		}
	}
	return out
}

// picker is a load balancing method for count targets, whose numbers begin at first.
type picker struct {
	family           nft.Family
	count, first     uint32
	sticky, sessions bool
}

func (h picker) name() string {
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

// chainsFor returns the fixed chains and those of all pickers in use, in a stable order.
func chainsFor(f nft.Family, pickers map[picker][16]byte) []nft.Chain {
	out := []nft.Chain{refuse(f), passthrough}
	order := func(a, b picker) int {
		return cmp.Or(cmp.Compare(a.first, b.first), cmp.Compare(a.count, b.count), cmp.Compare(b2i(a.sticky), b2i(b.sticky)),
			cmp.Compare(b2i(a.sessions), b2i(b.sessions)))
	}
	for _, h := range slices.SortedFunc(maps.Keys(pickers), order) {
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

// Refuse rejects a packet, by way of a verdict map with one element.
//
// Invariant: replacing the table rejects no connection. Packets that are in the old table then find all
// its maps empty, and so match no frontend. They miss this map too, and continue to the new table. A plain
// reject statement would refuse them.
func Refuse() nft.Rule {
	return nft.Rule{
		&expr.Immediate{Register: regKey, Data: nft.Native(0)},
		&expr.Lookup{SourceRegister: regKey, IsDestRegSet: true, DestRegister: unix.NFT_REG_VERDICT, SetName: setRefused},
	}
}

// refuse resets TCP connections, because the kernel rate limits ICMP errors.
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

var passthrough = nft.Chain{Name: chainPassthrough, Rules: []nft.Rule{{&expr.Verdict{Kind: expr.VerdictAccept}}}}

// chainCache shares equal chains between plans, which makes comparing them fast.
var chainCache sync.Map // picker -> nft.Chain

// chain picks a target and applies DNAT. An update between the two lookups may have removed that target;
// it then falls back to the first one.
func (h picker) chain() nft.Chain {
	if c, ok := chainCache.Load(h); ok {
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
	c, _ := chainCache.LoadOrStore(h, nft.Chain{Name: h.name(), Rules: append(rules, r.translate(pick), r.translate(first), Refuse())})
	return c.(nft.Chain)
}
