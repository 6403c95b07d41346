package service

import (
	"fmt"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/google/nftables/expr"
	"golang.org/x/sys/unix"

	"github.com/shepherd-project/shepherd/agent/network/nft"
)

// Session affinity with a timeout. The kernel keeps a map from frontend and client to endpoint, and
// each new connection renews its entry. A new client gets its endpoint by hash (hashslots.go), so that
// all nodes agree on it. The hash would also send a client back after its session has expired, so
// such a client gets a random endpoint. If the map is full, new clients only use the hash.
//
// Sessions are recorded after DNAT, and the agent removes those of lost endpoints. Rules could do
// both before DNAT by using one map's result as a key, but the nft program aborts when it lists that.
// Until then, a connection that follows a stale session ends it and loses its first packet.
const (
	// SetSessions is the map of sessions. It exists while Plan.HasSessions.
	SetSessions = "sessions"
	setClients  = "recent-clients"
	setSticky   = "sticky-endpoints"
	maxSessions = 1 << 16 // reading the map takes quadratic time
	// expiredFor is how long after the end of its session a client is not treated as new.
	expiredFor = 10 * time.Minute
	afterDNAT  = -99

	dynsetDelete = 2 // NFT_DYNSET_OP_DELETE
)

// sessionTarget is an endpoint of a frontend with sessions; inside if it is one of Plan.Inside.
type sessionTarget struct {
	front  Front
	target Target
	inside bool
}

// affinity maps each such endpoint to its timeout in seconds.
type affinity map[sessionTarget]uint32

// HasSessions reports whether a Service of the plan keeps sessions.
func (p *Plan) HasSessions() bool { return p != nil && len(p.affinity) > 0 }

// KeepsSessions reports whether p allows every session that the older plan allows.
func (p *Plan) KeepsSessions(old *Plan) bool {
	if old == nil {
		return false
	}
	for t := range old.affinity {
		_, differed := find(old.Inside, t.front)
		if _, differs := find(p.Inside, t.front); differs != differed || p.affinity[t] == 0 {
			return false
		}
	}
	return true
}

// AllowsSession reports whether an element of SetSessions still leads to an endpoint of its frontend.
// inside reports whether a client is the node itself or one of its pods.
func (p *Plan) AllowsSession(session nft.Element, inside func(netip.Addr) bool) bool {
	f := p.frontOf(&session)
	_, differs := find(p.Inside, f)
	return p.affinity[sessionTarget{f, p.targetOf(&session), differs && inside(p.Family.Decode(p.afterFront(&session)))}] > 0
}

// followSession is what a chain does before it picks an endpoint by hash.
func (r Rules) followSession(random []expr.Any) []nft.Rule {
	client := append(r.Load(nft.Destination), r.loadClient())
	return []nft.Rule{
		slices.Concat(client, r.translateBy(SetSessions)),
		slices.Concat(client, nft.Rule{&expr.Lookup{SourceRegister: regKey, SetName: setClients}}, r.translate(random)),
	}
}

// recording returns the sets and chains that record sessions, if any Service has them.
func (a affinity) recording(r Rules) ([]nft.Set, []nft.Chain) {
	if len(a) == 0 {
		return nil, nil
	}
	var chains []nft.Chain
	names := map[uint32][16]byte{}
	for _, seconds := range slices.Compact(slices.Sorted(maps.Values(a))) {
		c := r.renewSession(seconds)
		chains, names[seconds] = append(chains, c), nft.Chained(c.Name)
	}
	timeouts := map[nft.Fields]uint32{} // whatever the protocol
	for t, seconds := range a {
		key := nft.At(t.front.IP).Port(t.front.Port).Address(t.target.IP).Port(t.target.Port)
		timeouts[key] = max(timeouts[key], seconds)
	}
	var endpoints []nft.Element
	for key, seconds := range timeouts {
		endpoints = append(endpoints, key.To(names[seconds]))
	}
	record := r.recordSession()
	chains = append(chains,
		nft.Chain{Name: "sessions-in", Hook: &nft.Hook{Type: "filter", Number: unix.NF_INET_PRE_ROUTING, Priority: afterDNAT}, Rules: record},
		nft.Chain{Name: "sessions-out", Hook: &nft.Hook{Type: "filter", Number: unix.NF_INET_LOCAL_OUT, Priority: afterDNAT}, Rules: record})
	key, target := append(r.FrontKey(), r.Family.Address()), []nft.Type{r.Family.Address(), nft.Port}
	return []nft.Set{ // the rules override these timeouts
		{Name: SetSessions, Key: key, Data: target, Timeout: time.Hour, Size: maxSessions, Kept: true},
		{Name: setClients, Key: key, Timeout: time.Hour, Size: maxSessions},
		{Name: setSticky, Key: slices.Concat(target, target), Verdicts: true, Elements: nft.Sort(endpoints)},
	}, chains
}

// recordSession handles the first packet of a translated connection. If its destination is no
// endpoint of the frontend, the session is stale, and the retransmission gets another endpoint.
func (r Rules) recordSession() []nft.Rule {
	const confirmed, translated = 1 << 3, 1 << 5 // IPS_CONFIRMED, IPS_DST_NAT
	return []nft.Rule{
		{
			&expr.Ct{Key: expr.CtKeySTATUS, Register: regKey},
			&expr.Bitwise{SourceRegister: regKey, DestRegister: regKey, Len: 4, Mask: nft.Native(confirmed | translated), Xor: nft.Native(0)},
			&expr.Cmp{Op: expr.CmpOpNeq, Register: regKey, Data: nft.Native(translated)},
			&expr.Verdict{Kind: expr.VerdictAccept},
		},
		slices.Concat(nft.Rule{
			nft.OriginalDestination{Register: regKey},
			&expr.Ct{Key: expr.CtKeyPROTODST, Register: regKey + r.Family.Registers()},
		}, r.loadDestination(regKey+r.Family.Registers()+1), nft.Rule{
			&expr.Lookup{SourceRegister: regKey, IsDestRegSet: true, DestRegister: unix.NFT_REG_VERDICT, SetName: setSticky},
		}),
		slices.Concat(r.loadSession(), nft.Rule{
			&expr.Lookup{SourceRegister: regKey, IsDestRegSet: true, DestRegister: r.regTarget(), SetName: SetSessions}, // old kernels require a destination
		}, r.loadSession(), r.loadDestination(r.regTarget()), nft.Rule{
			&expr.Dynset{Operation: dynsetDelete, SetName: SetSessions, SrcRegKey: regKey, SrcRegData: r.regTarget()},
			&expr.Verdict{Kind: expr.VerdictDrop},
		}),
	}
}

// renewSession starts or renews the session of a translated connection. If there is no room for
// it, the client is treated as new: it would otherwise get another random endpoint each time.
func (r Rules) renewSession(seconds uint32) nft.Chain {
	timeout := time.Duration(seconds) * time.Second
	client := r.loadSession()
	return nft.Chain{Name: fmt.Sprint("renew-", seconds), Rules: []nft.Rule{
		slices.Concat(client, r.loadDestination(r.regTarget()), nft.Rule{
			&expr.Dynset{Operation: unix.NFT_DYNSET_OP_UPDATE, SetName: SetSessions, SrcRegKey: regKey, SrcRegData: r.regTarget(), Timeout: timeout},
			&expr.Dynset{Operation: unix.NFT_DYNSET_OP_UPDATE, SetName: setClients, SrcRegKey: regKey, Timeout: timeout + expiredFor},
			&expr.Verdict{Kind: expr.VerdictAccept},
		}),
		slices.Concat(client, nft.Rule{&expr.Dynset{Operation: dynsetDelete, SetName: setClients, SrcRegKey: regKey}}),
	}}
}

// loadSession loads the key of a translated connection's session.
func (r Rules) loadSession() nft.Rule { return append(r.loadOriginal(), r.loadClient()) }

func (r Rules) loadDestination(register uint32) nft.Rule {
	return nft.Rule{r.Family.Load(nft.Destination, register), loadPort(nft.Destination, register+r.Family.Registers())}
}
