package pulse

import (
	"cmp"
	"maps"
	"net/netip"
	"slices"
	"time"

	"github.com/shepherd-project/shepherd/api/wire"
)

const (
	// round is the time between two probes of a frequent peer. After a miss it is retry. A failure goes
	// unnoticed until the next probe, so a shorter round gains time without shortening the evidence.
	round, retry = 100 * time.Millisecond, 50 * time.Millisecond
	// suspectAfter and failAfter are consecutive misses: 350 and 600 ms on a good network. Timeouts
	// count probes, not time, so an observer that was paused accuses nobody.
	suspectAfter, failAfter = 6, 11
	// absentAfter is the misses of a peer that has never replied: 600 ms, because it gets no retries.
	absentAfter = 6
	// maxSlack is how many more misses a lossy or slow path may get. A longer gap was an outage.
	maxSlack = 20
	// slackDecay is applied with each reply: a half-life of 14 s.
	slackDecay = 0.995
	// rotationStep is how many other peers a round probes, and maxPending how many of them may await a reply.
	rotationStep, maxPending = int(20 * round / Interval), 8
)

// peer is the probe state of one address.
type peer struct {
	Peer
	ip          netip.Addr
	everReplied bool // it has replied once
	state       wire.ProbeState
	awaiting    bool // a probe was sent in the last step that concerned it
	pingMissed  bool // no echo reply has come since the last ping
	misses      int
	since       time.Time // of the first probe without a reply
	slack       float64   // the longest recent run of misses that ended in a reply
}

// tracker decides whom to probe, and who is silent. It has no clock and does no I/O.
//
// Invariant: a peer fails only after it has replied once and then missed failAfter consecutive probes. A
// step counts at most one miss, after it has taken all replies. So neither a network that filters ICMP nor
// a pause of this process takes a healthy node out of service.
type tracker struct {
	peers            map[netip.Addr]*peer
	frequent, others []*peer // sorted by address
	pending          []*peer // others that await a reply
	failed           map[netip.Addr]*peer
	rounds           int
	position         int // of the rotation in others
	nextRound        time.Time
}

func (t *tracker) set(list map[netip.Addr]Peer) {
	old := t.peers
	t.peers, t.failed, t.frequent, t.others, t.pending = make(map[netip.Addr]*peer, len(list)), map[netip.Addr]*peer{}, nil, nil, nil
	for _, ip := range slices.SortedFunc(maps.Keys(list), netip.Addr.Compare) {
		p := old[ip]
		if p == nil || p.Name != list[ip].Name {
			p = &peer{ip: ip}
		}
		p.Peer, t.peers[ip] = list[ip], p
		if p.state == wire.ProbeFailed {
			t.failed[ip] = p
		}
		if p.Frequent {
			t.frequent = append(t.frequent, p)
		} else if t.others = append(t.others, p); p.awaiting {
			t.pending = append(t.pending, p)
		}
	}
}

func (t *tracker) step(now time.Time, replies []netip.Addr) (probes []netip.Addr, wait time.Duration) {
	for _, ip := range replies {
		if p := t.peers[ip]; p != nil {
			p.reply()
			delete(t.failed, ip)
		}
	}
	newRound, retrying := !now.Before(t.nextRound), false
	probe := func(p *peer) {
		if p.awaiting = true; p.misses == 0 {
			p.since = now
		}
		probes = append(probes, p.ip)
	}
	for _, p := range slices.Concat(t.frequent, t.pending) {
		if p.awaiting && (newRound || p.retrying()) {
			p.miss()
			if p.state == wire.ProbeFailed {
				t.failed[p.ip] = p
			}
		}
		if p.retrying() || newRound && p.Frequent {
			probe(p)
		}
		retrying = retrying || p.retrying()
	}
	t.pending = slices.DeleteFunc(t.pending, func(p *peer) bool { return !p.awaiting })
	if newRound {
		t.nextRound = now.Add(round)
		t.rotate(probe)
	}
	if wait = t.nextRound.Sub(now); retrying {
		wait = retry
	}
	return probes, wait
}

// rotate probes the next peers in turn, and one that has failed, so that its return is seen soon.
func (t *tracker) rotate(probe func(*peer)) {
	add := func(p *peer) {
		if !p.awaiting {
			probe(p)
			t.pending = append(t.pending, p)
		}
	}
	for i := 0; i < min(rotationStep, len(t.others)) && len(t.pending) < maxPending; i++ {
		t.position = (t.position + 1) % len(t.others)
		add(t.others[t.position])
	}
	if t.rounds++; len(t.failed) > 0 {
		add(t.failed[slices.SortedFunc(maps.Keys(t.failed), netip.Addr.Compare)[t.rounds%len(t.failed)]])
	}
}

// fallbacks chooses TCP probes for the peers that have missed their previous ping. It prefers the path of
// the pods' traffic: on any other, a firewall may refuse the probe in the name of a dead machine.
func (t *tracker) fallbacks(echoes, pings []netip.Addr) map[netip.Addr]netip.Addr {
	for _, ip := range echoes {
		if p := t.peers[ip]; p != nil {
			p.pingMissed = false
		}
	}
	targets := map[netip.Addr]netip.Addr{}
	for _, ip := range pings {
		p := t.peers[ip]
		if p == nil {
			continue
		}
		if p.pingMissed {
			targets[ip] = cmp.Or(p.PodAddress, ip)
		}
		p.pingMissed = true
	}
	return targets
}

func (t *tracker) silent() map[netip.Addr]Silence {
	silent := map[netip.Addr]Silence{}
	for _, p := range slices.AppendSeq(slices.Clone(t.frequent), maps.Values(t.failed)) {
		switch {
		case !p.everReplied:
			if p.misses >= absentAfter && p.PodAddress.IsValid() {
				silent[p.ip] = Silence{Name: p.Name, State: Absent, Since: p.since}
			} else if p.misses > 0 {
				silent[p.ip] = Silence{Name: p.Name, State: wire.ProbeUnknown}
			}
		case p.state != "":
			silent[p.ip] = Silence{Name: p.Name, State: p.state, Since: p.since}
		}
	}
	return silent
}

func (p *peer) reply() {
	if p.slack *= slackDecay; p.everReplied && p.state != wire.ProbeFailed {
		p.slack = min(max(p.slack, float64(p.misses)), maxSlack)
	}
	p.everReplied, p.state, p.awaiting, p.misses = true, "", false, 0
}

func (p *peer) miss() {
	p.awaiting = false
	switch p.misses++; {
	case !p.everReplied || p.state == wire.ProbeFailed:
	case p.misses >= failAfter+int(p.slack):
		p.state = wire.ProbeFailed
	case p.misses >= suspectAfter+int(p.slack):
		p.state = wire.ProbeSuspect
	}
}

func (p *peer) retrying() bool { return p.everReplied && p.misses > 0 && p.state != wire.ProbeFailed }
