// Package plan derives a cluster's shape and a list of faults from a seed, and shrinks such a list.
package plan

import (
	"cmp"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"time"
)

// Plan is the whole input of a run.
type Plan struct {
	// Seed also decides the order of goroutines, latencies and the workload.
	Seed           uint64
	Servers, Nodes int
	// Duration is the least time for which clients work.
	Duration time.Duration
	// Think is the longest pause of a client between two requests.
	Think time.Duration
	// SnapshotEvery is the number of log entries between snapshots, and Outcomes the size of the
	// table of applied requests. Small values make rare paths common. Zero is the default.
	SnapshotEvery, Outcomes int
	// CustomLedger puts the ledger into a custom resource.
	CustomLedger bool
	Faults       []Fault
}

// New returns the plan of a seed. One seed in four has nodes and pods, and runs long enough for
// evictions. The others are short, with busy clients, and test consensus and storage. One in 32 has a single server.
func New(seed uint64) Plan {
	r := rand.New(rand.NewPCG(seed, 0))
	p := Plan{Seed: seed, Servers: 3, Duration: 4 * time.Second, Think: 150 * time.Millisecond}
	if seed%4 == 0 {
		p.Nodes, p.Duration, p.Think = 3+r.IntN(2), 30*time.Second, 2*time.Second
	} else if r.IntN(8) == 0 {
		p.Servers = 5
	}
	if seed%32 == 31 {
		p.Servers = 1
	}
	p.SnapshotEvery, p.Outcomes = pick(r, 0, 16, 64), pick(r, 0, 0, 4, 16)
	p.CustomLedger = p.Nodes > 0 || r.IntN(4) == 0
	g := generator{Plan: &p, r: r, weakDisk: pick(r, p.ServerNames()...), weakClock: pick(r, p.ServerNames()...)}
	// Each seed uses only some kinds, so that they are dense enough to interact (swarm testing).
	kinds := slices.DeleteFunc(slices.Clone(Kinds), func(k Kind) bool {
		drawnBelow := k == Straggle || k == Small || k.RunsAlone() || k == Unmount || k == RotOthers || k.AwaitsWrite()
		return drawnBelow || k.needsService() && p.Nodes == 0 || !p.allows(k)
	})
	r.Shuffle(len(kinds), func(i, j int) { kinds[i], kinds[j] = kinds[j], kinds[i] })
	kinds = kinds[:2+r.IntN(6)]
	if r.IntN(2) == 0 { // resent and outdated writes need a slow write and a second fault at once
		p.Faults = []Fault{{Kind: SlowWrites, Target: AllServers, For: p.Duration, Amount: g.between(20*time.Millisecond, 500*time.Millisecond)}}
		g.add(Flap)
		g.add(Reset)
	}
	for range 4 + r.IntN(10) {
		g.add(pick(r, kinds...))
	}
	if r.IntN(4) == 0 {
		g.add(Straggle)
	}
	for _, kind := range []Kind{Unmount, RotOthers} {
		if r.IntN(6) == 0 {
			g.add(kind)
		}
	}
	if p.Nodes == 0 && r.IntN(4) == 0 {
		g.add(pick(r, MissMembers, FillQuorum))
	}
	if r.IntN(8) == 0 && p.Nodes == 0 && !p.Has(Restore) && p.allows(Small) {
		p.Faults = append(p.Faults, Fault{Kind: Small, Target: pick(r, p.ServerNames()...)})
	}
	if r.IntN(3) == 0 {
		for range 1 + r.IntN(3) {
			g.add(pick(r, PowerAhead, FullAhead))
		}
	}
	if r.IntN(12) == 0 {
		g.add(RotateCA)
	}
	slices.SortStableFunc(p.Faults, func(a, b Fault) int { return cmp.Compare(a.At, b.At) })
	return p
}

// Undisturbed returns a plan without faults that must end in the same state. It is the same for all
// plans with as many nodes.
func (p *Plan) Undisturbed() Plan {
	for seed := uint64(0); ; seed++ {
		if other := New(seed); other.Nodes == p.Nodes {
			other.Faults = nil
			return other
		}
	}
}

// Has reports whether the plan has a fault of the kind.
func (p *Plan) Has(k Kind) bool {
	return slices.ContainsFunc(p.Faults, func(f Fault) bool { return f.Kind == k })
}

// allows reports whether the plan has enough servers for the kind.
func (p *Plan) allows(k Kind) bool { return p.Servers > 1 || slices.Contains(forOneServer, k) }

// ServerNames returns s1, s2 and so on.
func (p *Plan) ServerNames() []string { return names("s", p.Servers) }

// NodeNames returns n1, n2 and so on.
func (p *Plan) NodeNames() []string { return names("n", p.Nodes) }

// workers returns the machines that are no servers.
func (p *Plan) workers() []string {
	if p.Nodes == 0 {
		return nil
	}
	return append(p.services(), Webhook)
}

// services returns the machines whose calls can hang and fail. On a node, they are those of the CSI plugins.
func (p *Plan) services() []string {
	if p.Nodes == 0 {
		return nil
	}
	return append(p.NodeNames(), CSI, ACME)
}

func names(prefix string, count int) (list []string) {
	for i := range count {
		list = append(list, fmt.Sprint(prefix, i+1))
	}
	return list
}

func pick[T any](r *rand.Rand, from ...T) T { return from[r.IntN(len(from))] }

// generator keeps the faults within what a cluster promises to survive: one server loses data, and
// one has a wrong clock, unless all clocks step together.
type generator struct {
	*Plan
	r                   *rand.Rand
	weakDisk, weakClock string
}

// between draws whole milliseconds, with each order of magnitude equally likely.
func (g *generator) between(low, high time.Duration) time.Duration {
	return time.Duration(float64(low) * math.Pow(float64(high)/float64(low), g.r.Float64())).Round(time.Millisecond)
}

func (g *generator) add(kind Kind) {
	if !g.allows(kind) {
		return
	}
	r := g.r
	f := Fault{Kind: kind, At: time.Duration(r.Int64N(int64(g.Duration))).Round(time.Millisecond), For: g.between(g.Duration/100, g.Duration/2)}
	if len(g.Faults) > 0 && r.IntN(3) == 0 { // during the reaction to another fault
		other := pick(r, g.Faults...)
		f.At = min(pick(r, other.At, other.At+other.For)+g.between(time.Millisecond, time.Second), g.Duration)
	}
	f.Target = pick(r, Leader, pick(r, g.ServerNames()...))
	if g.Nodes > 0 && !kind.needsServer() && r.IntN(2) == 0 {
		f.Target, f.For = pick(r, append(g.workers(), g.NodeNames()...)...), g.between(time.Second, g.Duration)
	} else if kind == Power && r.IntN(3) == 0 || (kind == Kill || kind == SlowDisk || kind == Stall) && r.IntN(6) == 0 {
		f.Target = AllServers
	}
	if kind.hasPeer() {
		f.Peer = pick(r, pick(r, g.ServerNames()...), pick(r, append(g.workers(), Leader, Desk)...))
	}
	switch kind {
	case Delay:
		f.Amount = g.between(10*time.Millisecond, 2*time.Second)
	case Reset:
		f.Amount, f.For = g.between(5*time.Millisecond, 50*time.Millisecond), g.between(time.Second, 3*time.Second)
	case Straggle:
		f.Amount, f.At, f.For = g.between(100*time.Millisecond, 2*time.Second), (f.At / 4).Round(time.Millisecond), g.between(2*time.Second, 4*time.Second)
		if !slices.Contains(g.workers(), f.Target) {
			f.Target = pick(r, AllServers, pick(r, g.ServerNames()...))
		}
	case Flap:
		f.Amount, f.For = g.between(10*time.Millisecond, 200*time.Millisecond), g.between(500*time.Millisecond, 2*time.Second)
	case Stall, SlowWrites:
		f.Amount = g.between(time.Millisecond, 300*time.Millisecond)
	case SlowDisk:
		f.Amount = g.between(5*time.Millisecond, 5*time.Second)
	case Clock:
		g.stepClock(&f)
	case Rot, Replace, Leave:
		f.Target = g.weakDisk
	case Unmount:
		f.For = g.between(time.Second, g.Duration) // a server checks its files every few seconds
	case Hang, Fail:
		f.Target, f.For = pick(r, pick(r, g.NodeNames()...), CSI, ACME), g.between(time.Second, g.Duration)
	case Grow:
		f.Target = Spare
	case FillQuorum:
		f.For = g.between(5*time.Second, 30*time.Second)
	case RotateCA:
		f.Target, f.For = pick(r, Leader, AllServers, Desk), g.between(10*time.Millisecond, 2*time.Second)
	case PowerAhead, FullAhead:
		f.Target = pick(r, Leader, Leader, AllServers)
	case Restore:
		f.For = 0
	case OldLevel:
		f.Target, f.At, f.For = pick(r, g.ServerNames()...), 0, f.At
	}
	if !slices.ContainsFunc(g.Faults, func(o Fault) bool { return o.Kind.excludes(kind) }) {
		g.Faults = append(g.Faults, f)
	}
	if kind == Rot && r.IntN(2) == 0 { // a server reads little of its disk while it runs
		g.Faults = append(g.Faults, Fault{Kind: Kill, Target: f.Target, At: f.At + time.Millisecond, For: f.For})
	}
}

func (g *generator) stepClock(f *Fault) {
	const day = 24 * time.Hour
	f.Amount = g.between(time.Second, 800*day).Round(time.Second) * pick[time.Duration](g.r, 1, -1)
	switch {
	case slices.Contains(g.workers(), f.Target):
	case g.r.IntN(3) == 0: // the clients' certificate must stay valid
		f.Target, f.Amount, f.For = AllServers, g.between(time.Minute, 20*day).Round(time.Second), f.For+g.between(time.Second, 15*time.Second)
	default:
		f.Target = g.weakClock
		f.For += pick(g.r, 0, 5*time.Second) // the cluster time follows no clock in less than 3 s
	}
}
