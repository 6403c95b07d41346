package nodefailure

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/shepherd-project/shepherd/api/base/loop"
)

const (
	pingInterval = time.Second
	pingTimeout  = 900 * time.Millisecond
	// pingsPerRound limits the load. In a larger cluster the agents take turns, and a frozen one is found later.
	pingsPerRound = 64
	// frozenAfter is how many pings in a row a frozen agent has ignored.
	frozenAfter = 3
	// stallTime is the time between two rounds at which this server counts as having been stalled itself.
	stallTime = 3 * pingInterval
)

// Agents are the agents' connections to this server; apiserver.Streams is one.
type Agents interface {
	// Nodes returns the nodes whose agents are connected, sorted.
	Nodes() []string
	// Ping reports whether an agent responds before ctx ends, or ignores a ping that has reached its machine.
	Ping(ctx context.Context, node string) (responded, ignored bool)
}

// pingResults is what the pings of this term have shown.
type pingResults struct {
	// listening is how long this server has led without a stall. Only that time counts against a node.
	listening time.Duration
	// sinceResponse lacks the nodes that have not responded.
	sinceResponse map[string]time.Duration
	// ignored counts the latest pings that each agent has ignored.
	ignored map[string]int
	// sinceClose has the nodes whose connections this server has seen end, and that have no new one.
	sinceClose map[string]time.Duration
}

// pinger pings the connected agents. That needs no quorum and no further heartbeats. It is safe for concurrent use.
type pinger struct {
	agents Agents
	next   int // whose turn it is, as an index into Agents.Nodes; it belongs to run

	mu        sync.Mutex
	since     time.Time // the start of the term, or the end of the last stall
	lastRound time.Time
	responded map[string]time.Time
	ignored   map[string]int
	connected []string // in the last round
	closed    map[string]time.Time
	urgent    []string // the nodes that are pinged in every round
}

func newPinger(agents Agents) *pinger {
	return &pinger{
		agents: agents, responded: map[string]time.Time{}, ignored: map[string]int{}, closed: map[string]time.Time{},
	}
}

func (p *pinger) setUrgent(nodes []string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.urgent = nodes
}

// run pings until ctx ends, and calls kick when an agent begins or ceases to look frozen.
func (p *pinger) run(ctx context.Context, kick func()) {
	ticker := time.NewTicker(pingInterval)
	defer ticker.Stop()
	for {
		p.round(ctx, kick)
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}
	}
}

func (p *pinger) round(ctx context.Context, kick func()) {
	ctx, cancel := context.WithTimeout(ctx, pingTimeout)
	defer cancel()
	var pings sync.WaitGroup
	for node := range p.beginRound(p.agents.Nodes()) {
		pings.Add(1)
		loop.Go(ctx, func() {
			defer pings.Done()
			responded, ignored := p.agents.Ping(ctx, node)
			if p.record(node, responded, ignored) {
				kick()
			}
		})
	}
	pings.Wait()
}

// beginRound returns the nodes whose turn it is, the urgent ones, and those that have ignored their last ping.
func (p *pinger) beginRound(connected []string) map[string]bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Since(p.lastRound) >= stallTime {
		p.since = time.Now()
	}
	p.lastRound = time.Now()
	for _, node := range p.connected {
		p.closed[node] = p.lastRound
	}
	for _, node := range connected {
		delete(p.closed, node)
	}
	p.connected = connected
	due := map[string]bool{}
	for _, node := range p.urgent {
		if slices.Contains(connected, node) {
			due[node] = true
		}
	}
	for range min(len(connected), pingsPerRound) {
		p.next = (p.next + 1) % len(connected)
		due[connected[p.next]] = true
	}
	for node := range p.ignored {
		due[node] = true
	}
	return due
}

// record stores the result of a ping, and reports whether the agent begins or ceases to look frozen.
func (p *pinger) record(node string, responded, ignored bool) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if responded {
		p.responded[node] = time.Now()
	}
	if ignored {
		p.ignored[node]++
		return p.ignored[node] == frozenAfter
	}
	wasFrozen := p.ignored[node] >= frozenAfter
	delete(p.ignored, node)
	return wasFrozen
}

// results returns a copy of the results, and forgets those that are older than maxAge.
func (p *pinger) results(maxAge time.Duration) pingResults {
	p.mu.Lock()
	defer p.mu.Unlock()
	agesOf := func(times map[string]time.Time) map[string]time.Duration {
		maps.DeleteFunc(times, func(_ string, at time.Time) bool { return time.Since(at) > maxAge })
		ages := map[string]time.Duration{}
		for node, at := range times {
			ages[node] = time.Since(at)
		}
		return ages
	}
	r := pingResults{sinceResponse: agesOf(p.responded), sinceClose: agesOf(p.closed), ignored: maps.Clone(p.ignored)}
	if time.Since(p.lastRound) < stallTime {
		r.listening = time.Since(p.since)
	}
	return r
}
