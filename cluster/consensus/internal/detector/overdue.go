package detector

import (
	"math"
	"slices"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/api/wire"
)

// A leader that has always responded promptly is given less time than Config.Timeout. It is overdue if a request or a ping
// has had no response for a limit, and neither Raft nor the detector has heard from it meanwhile. The limit is the largest of
// these, so a quiet LAN needs 75 ms, and an overloaded machine the whole timeout:
//
//   - Config.Overdue.
//   - A large multiple of the delays that recur. On an overloaded machine, many responses that are 20 ms late are often
//     the only warning of a pause of more than 100 ms.
//   - A small multiple of the longest delay. A healthy server under load has such delays too, but only single ones.

const (
	// recurringMargin is that large multiple. A delay recurs if recurrences of the last recentCount are as long.
	recurringMargin, recurrences, recentCount = 12, 3, 16
	// peakMargin is that small multiple.
	peakMargin = 2.5
	// The longest delay with each peer fades quickly. Pauses may also be minutes apart, and each would cost an
	// election. So the longest of all servers fades slowly.
	jitterHalfLife, stallHalfLife = 10 * time.Second, 30 * time.Minute
	// warmup is the age of a connection from which its delays are remembered for long. A server that starts is busy.
	warmup = 5 * time.Second
	// promptMargin is how many times shorter than the timeout the round trips of a prompt peer are.
	promptMargin = 4
)

// peak is the longest of some delays, which fades with time.
type peak struct {
	length time.Duration
	at     time.Time
}

func (p peak) faded(now time.Time, halfLife time.Duration) time.Duration {
	return time.Duration(float64(p.length) * math.Exp2(-float64(now.Sub(p.at))/float64(halfLife)))
}

func (p *peak) add(length time.Duration, now time.Time, halfLife time.Duration) {
	if length > p.faded(now, halfLife) {
		*p = peak{length, now}
	}
}

// recentDelays is a ring of the last delays.
type recentDelays struct {
	lengths [recentCount]time.Duration
	last    int       // the index of the newest
	endedAt time.Time // of the first delay in lengths[last]
}

// add records a delay that ends now. One pause delays all the pings that are sent during it, so a delay that
// overlaps the last one is merged with it. Merging does not move endedAt. Otherwise all pings on a long link
// would merge.
func (r *recentDelays) add(length time.Duration, now time.Time) {
	if begun := now.Add(-length); begun.Before(r.endedAt) {
		r.lengths[r.last] = max(r.lengths[r.last], length)
		return
	}
	r.last = (r.last + 1) % recentCount
	r.lengths[r.last] = length
	r.endedAt = now
}

// recurring returns the longest delay that recurs.
func (r *recentDelays) recurring() time.Duration {
	sorted := r.lengths
	slices.Sort(sorted[:])
	return sorted[recentCount-recurrences]
}

// recordDelayLocked records a round trip, or that this process ran late. A delay beyond the timeout
// is a failure, and predicts no other.
func (d *Detector) recordDelayLocked(p *monitor, delay time.Duration, now time.Time) {
	if delay >= d.cfg.Timeout {
		return
	}
	p.recent.add(delay, now)
	p.jitter.add(delay, now, jitterHalfLife)
	if now.Sub(p.connectedAt) >= warmup {
		d.stalls.add(delay, now, stallHalfLife)
	}
}

// promptLocked reports whether the peer's delays are far below the timeout.
func (d *Detector) promptLocked(p *monitor, now time.Time) bool {
	return d.timeout() == d.cfg.Timeout && promptMargin*p.jitter.faded(now, jitterHalfLife) < d.cfg.Timeout
}

// pingDelay is how long a request waits for the leader before it causes a ping.
func (d *Detector) pingDelay() time.Duration { return d.cfg.PingInterval / 5 }

// hasSilentRequest reports whether nothing has come from the leader since a request was sent to it. A request that
// waits for a leader that is heard, as for its disk, proves nothing.
func (p *monitor) hasSilentRequest(raftContact time.Time) bool {
	return p.requestedAt.After(raftContact) && p.requestedAt.After(p.ReportedAt)
}

// waitingSince is when the wait for the unanswered ping has begun: with the request that caused the ping, if one did.
// A ping that this process has sent late gains no more than pingDelay, because the request's response may be unread.
func (d *Detector) waitingSince(p *monitor, raftContact time.Time) time.Time {
	if !p.hasSilentRequest(raftContact) || p.requestedAt.After(p.askedAt) {
		return p.askedAt
	}
	return p.askedAt.Add(-min(p.askedAt.Sub(p.requestedAt), d.pingDelay()))
}

// lateAtLocked is when the unanswered ping will have taken longer than usual. A late response ends the idle
// state, so the longest recent delay counts as usual. But a failover needs the other followers' pings, which begin
// when the leader is late. So while requests wait, only delays that recur count as usual.
func (d *Detector) lateAtLocked(p *monitor, raftContact, now time.Time) time.Time {
	usual := p.jitter.faded(now, jitterHalfLife)
	if d.waiting.Load() > 0 {
		usual = min(usual, p.recent.recurring())
	}
	return d.waitingSince(p, raftContact).Add(max(d.cfg.PingInterval/5, usual*3/2))
}

// overdueAtLocked is when the leader will be overdue, unless something comes from it.
func (d *Detector) overdueAtLocked(p *monitor, raftContact, now time.Time) time.Time {
	since := d.waitingSince(p, raftContact)
	for _, t := range []time.Time{raftContact, p.ReportedAt, d.stalledAt} {
		if t.After(since) {
			since = t
		}
	}
	longest := max(p.jitter.faded(now, jitterHalfLife), d.stalls.faded(now, stallHalfLife))
	limit := max(d.cfg.Overdue(), recurringMargin*p.recent.recurring(), time.Duration(peakMargin*float64(longest)))
	return since.Add(limit)
}

// checkResponse marks a peer whose response is late, and a leader that is overdue.
func (d *Detector) checkResponse(p *monitor, now time.Time) {
	leader, contact := d.cfg.Local.Leader()
	d.mu.Lock()
	defer d.mu.Unlock()
	if p.askedAt.IsZero() || p.State != Up || !d.promptLocked(p, now) {
		return
	}
	if !p.late && !now.Before(d.lateAtLocked(p, contact, now)) {
		if p.late = true; p.ID == leader {
			d.broadcastLocked() // the other followers then ping it too
		} else {
			d.alertLocked()
		}
	}
	if p.ID == leader && p.OverdueAt.IsZero() && !now.Before(d.overdueAtLocked(p, contact, now)) {
		p.OverdueAt = now
		d.publishLocked(true)
		d.broadcastLocked()
		d.Notify()
	}
}

// AwaitLeader says that a request waits for the leader until done is called. If that takes more
// than a moment, the leader is pinged often.
func (d *Detector) AwaitLeader() (done func()) {
	sent := time.Now()
	timer := time.AfterFunc(d.pingDelay(), func() {
		isFirst := d.waiting.Add(1) == 1
		leader, contact := d.cfg.Local.Leader()
		d.mu.Lock()
		defer d.mu.Unlock()
		p := d.monitorLocked(leader)
		if p == nil {
			return
		}
		if !p.hasSilentRequest(contact) {
			p.requestedAt = sent
		}
		if isFirst || p.hasSilentRequest(contact) {
			signal(p.reschedule)
		}
	})
	return func() {
		if !timer.Stop() {
			d.waiting.Add(-1)
			d.forgetRequest(sent)
		}
	}
}

// forgetRequest keeps a request that has ended from counting as the start of a later silence.
func (d *Detector) forgetRequest(sent time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	for _, p := range d.peers {
		if p.requestedAt.Equal(sent) {
			p.requestedAt = time.Time{}
		}
	}
}

// onPing reacts to a peer's ping. A follower pings the leader if another follower has pinged it. That one
// may miss a response of the leader, and cannot replace it alone. This needs no message of its own, so it
// works beside earlier releases.
func (d *Detector) onPing(r *wire.WatchReport) {
	leader, _ := d.cfg.Local.Leader()
	now := time.Now()
	d.mu.Lock()
	defer d.mu.Unlock()
	if p := d.monitorLocked(raft.ServerID(r.ID)); p != nil && leader == raft.ServerID(d.cfg.ID) {
		d.followFollowerLocked(p, now)
	}
	if p := d.monitorLocked(leader); p != nil && leader != raft.ServerID(r.ID) && now.Sub(p.pingedAt) >= d.cfg.PingInterval/2 && d.promptLocked(p, now) {
		signal(p.pingNow)
	}
}
