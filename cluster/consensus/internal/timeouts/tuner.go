// Package timeouts adapts the timeouts of failure detection and elections to busy servers and
// slow disks. The configured timeouts suit servers that get a core when they need one. On
// starved servers they cause elections, and each election adds to the load.
//
// Two estimates drive it. The delays of this process and of its peers give a scale for all
// timeouts; see delays. The latency of the disks lengthens only elections; see disks.
//
// Safety depends on no timeout. A longer one only delays the replacement of a silent leader:
// a dead one refuses connections, and is replaced at once.
package timeouts

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
)

const (
	// maxScale limits how much longer than configured a timeout may become.
	maxScale = 10
	// maxHeartbeat limits the scale further if the configured timeouts are long already.
	maxHeartbeat = 5 * time.Second
)

// Config has the configured timeouts.
type Config struct {
	Heartbeat, Election, LeaderLease, Commit time.Duration // Raft's
	Silence                                  time.Duration // the failure detector's
	Idle                                     time.Duration // between two heartbeats of an idle leader
	Logger                                   hclog.Logger
}

// Tuner holds the timeouts in use, and sets Raft's. It is safe for concurrent use.
type Tuner struct {
	cfg   Config
	scale atomic.Int64 // written under mu

	mu        sync.Mutex
	raft      *atomic.Value // its raft.Config; nil before Attach
	leading   bool
	idle      bool
	idleEnded time.Time
	delays    delays
	disks     disks
	logged    int64 // the scale that was last logged
}

// New returns a tuner with the configured timeouts.
func New(cfg Config) *Tuner {
	t := &Tuner{
		cfg: cfg, logged: 1,
		delays: delays{timeout: cfg.Silence, limit: int64(min(max(maxHeartbeat/cfg.Heartbeat, 1), maxScale))},
		disks:  disks{base: cfg.Election, timeout: cfg.Election, logger: cfg.Logger},
	}
	t.scale.Store(1)
	return t
}

// Attach makes the tuner set the timeouts of r. Nothing else may reload r's configuration.
func (t *Tuner) Attach(r *raft.Raft) (err error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.raft, err = liveConfig(r)
	return err
}

// Scale is by how much the timeouts are multiplied now.
func (t *Tuner) Scale() int { return int(t.scale.Load()) }

// Widen scales a timeout for the response of a peer.
func (t *Tuner) Widen(d time.Duration) time.Duration { return d * time.Duration(t.scale.Load()) }

// WidenElection scales a timeout for an election, which also waits for disks.
func (t *Tuner) WidenElection(d time.Duration) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.widenElectionLocked(d)
}

func (t *Tuner) widenElectionLocked(d time.Duration) time.Duration {
	return max(t.Widen(d), time.Duration(float64(d)*float64(t.disks.timeout)/float64(t.disks.base)))
}

// ObserveDelay records that this process, or a response to it, has just been late by d.
func (t *Tuner) ObserveDelay(d time.Duration) {
	if t.delays.matters(d) {
		t.update(func(now time.Time) { t.delays.add(d, now) })
	}
}

// ObserveNeedlessElection records that a silent leader was back before it had been replaced.
func (t *Tuner) ObserveNeedlessElection() {
	t.update(func(now time.Time) { t.delays.raise(2*t.scale.Load(), now) })
}

// ObserveHelpfulElection records that a lost leader was replaced before it was back. Its responses may
// still arrive, so the delays in progress do not count.
func (t *Tuner) ObserveHelpfulElection() {
	t.update(func(now time.Time) { t.delays.discard(now, now) })
}

// ObserveWrite records how long a write to the log or of a vote took.
func (t *Tuner) ObserveWrite(took time.Duration) {
	t.update(func(time.Time) { t.disks.observe(&t.disks.writes, took) })
}

// ObserveVote records how long a peer took to respond to a vote request.
func (t *Tuner) ObserveVote(took time.Duration) {
	t.update(func(time.Time) { t.disks.observe(&t.disks.votes, took) })
}

// SetIdle says whether the failure detector is idle.
func (t *Tuner) SetIdle(idle bool) {
	t.update(func(now time.Time) { t.idle, t.idleEnded = idle, now })
}

// Tick says whether this server leads. It must be called when that changes, and regularly, so
// that the timeouts narrow again.
func (t *Tuner) Tick(leading bool) {
	t.update(func(now time.Time) {
		if t.leading && !leading {
			// A leader that was replaced while it hung learns nothing from that: the election helped.
			t.delays.discard(now.Add(-t.cfg.Silence), now)
		}
		t.leading = leading
	})
}

// update changes the estimates, and then the timeouts.
func (t *Tuner) update(change func(now time.Time)) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Now()
	change(now)
	scale := t.delays.scale(now)
	t.scale.Store(scale)
	t.applyLocked(now)
	switch {
	case scale >= 2*t.logged:
		t.logged = scale
		t.cfg.Logger.Warn("servers respond late: timeouts increased; check their CPU load and the network", "scale", scale,
			"detector_timeout", t.Widen(t.cfg.Silence))
	case scale == 1 && t.logged > 1:
		t.logged = scale
		t.cfg.Logger.Info("servers respond in time again: timeouts restored", "detector_timeout", t.cfg.Silence)
	}
}

func (t *Tuner) applyLocked(now time.Time) {
	if t.raft == nil {
		return
	}
	heartbeat, lease, election := t.Widen(t.cfg.Heartbeat), t.Widen(t.cfg.LeaderLease), t.widenElectionLocked(t.cfg.Election)
	if t.idle || now.Sub(t.idleEnded) < t.cfg.Heartbeat {
		// With rare heartbeats, a pause of all servers may be as long as with Raft's own interval.
		slack := max(t.cfg.Idle-t.cfg.Heartbeat/5, 0)
		heartbeat, lease = heartbeat+slack, lease+slack
	}
	commit := t.cfg.Commit
	if t.idle { // the transport announces commits at once, so this timer only wakes the leader
		commit = max(commit, t.cfg.Idle)
	}
	if t.leading {
		heartbeat = t.cfg.Heartbeat // a leader derives only its interval from it, and a follower may not have widened
	}
	if c := t.raft.Load().(raft.Config); c.HeartbeatTimeout != heartbeat || c.LeaderLeaseTimeout != lease || c.ElectionTimeout != election || c.CommitTimeout != commit {
		c.HeartbeatTimeout, c.LeaderLeaseTimeout, c.ElectionTimeout, c.CommitTimeout = heartbeat, lease, election, commit
		t.raft.Store(c)
	}
}
