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
	Faults                  []Fault
}

// New returns the plan of a seed. One seed in four has nodes and pods, and runs long enough for
// evictions. The others are short, with busy clients, and test consensus and storage.
func New(seed uint64) Plan {
	r := rand.New(rand.NewPCG(seed, 0))
	p := Plan{Seed: seed, Servers: 3, Duration: 6 * time.Second, Think: 100 * time.Millisecond}
	if seed%4 == 0 {
		p.Nodes, p.Duration, p.Think = 3+r.IntN(2), 40*time.Second, 2*time.Second
	} else if r.IntN(8) == 0 {
		p.Servers = 5
	}
	p.SnapshotEvery, p.Outcomes = pick(r, 0, 16, 64), pick(r, 0, 0, 16)
	g := generator{Plan: &p, r: r, weakDisk: pick(r, p.ServerNames()...), weakClock: pick(r, p.ServerNames()...)}
	// Each seed uses only some kinds, so that they are dense enough to interact (swarm testing).
	kinds := slices.Clone(Kinds)
	r.Shuffle(len(kinds), func(i, j int) { kinds[i], kinds[j] = kinds[j], kinds[i] })
	kinds = kinds[:2+r.IntN(6)]
	for range 4 + r.IntN(12) {
		g.add(pick(r, kinds...))
	}
	slices.SortStableFunc(p.Faults, func(a, b Fault) int { return cmp.Compare(a.At, b.At) })
	return p
}

// ServerNames returns s1, s2 and so on.
func (p *Plan) ServerNames() []string { return names("s", p.Servers) }

// NodeNames returns n1, n2 and so on.
func (p *Plan) NodeNames() []string { return names("n", p.Nodes) }

// workers returns the machines that are no servers.
func (p *Plan) workers() []string {
	if p.Nodes == 0 {
		return nil
	}
	return append(p.NodeNames(), Webhook)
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
	r := g.r
	f := Fault{Kind: kind, At: time.Duration(r.Int64N(int64(g.Duration))).Round(time.Millisecond), For: g.between(g.Duration/100, g.Duration/2)}
	if len(g.Faults) > 0 && r.IntN(3) == 0 { // during the reaction to another fault
		other := pick(r, g.Faults...)
		f.At = min(pick(r, other.At, other.At+other.For)+g.between(time.Millisecond, time.Second), g.Duration)
	}
	f.Target = pick(r, Leader, pick(r, g.ServerNames()...))
	if g.Nodes > 0 && !kind.needsServer() && r.IntN(2) == 0 {
		f.Target, f.For = pick(r, g.workers()...), g.between(time.Second, g.Duration)
	} else if (kind == Power || kind == Kill || kind == SlowDisk || kind == Stall) && r.IntN(6) == 0 {
		f.Target = AllServers
	}
	if kind.hasPeer() {
		f.Peer = pick(r, pick(r, g.ServerNames()...), pick(r, append(g.workers(), Leader, Desk)...))
	}
	switch kind {
	case Delay:
		f.Amount = g.between(10*time.Millisecond, 2*time.Second)
	case Stall:
		f.Amount = g.between(time.Millisecond, 300*time.Millisecond)
	case SlowDisk:
		f.Amount = g.between(5*time.Millisecond, 5*time.Second)
	case Clock:
		g.stepClock(&f)
	case Rot, Replace:
		f.Target = g.weakDisk
	case OldLevel:
		f.Target, f.At, f.For = pick(r, g.ServerNames()...), 0, f.At
	}
	once := kind == Replace || kind == OldLevel
	if !once || !slices.ContainsFunc(g.Faults, func(o Fault) bool { return o.Kind == kind }) {
		g.Faults = append(g.Faults, f)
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
	}
}
