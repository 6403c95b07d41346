// Package detector is the failure detector among servers. It pings every peer, and publishes
// what it learns as one immutable View. It decides nothing: elections, leader steering, relays,
// the append gate and the disk watchdog read the view.
//
// A peer is dead if its connection was lost and a new one is refused. It has restarted if it
// responds with another incarnation. It is silent if it has responded to no ping for
// Config.Timeout, as the Tuner widens it; the time in which this process did not run is not
// counted. A leader that has always been prompt is lost sooner; see overdue.go. Connections go to the server's own address: a proxy in between that refuses
// them would look like a dead server.
//
// Each peer is pinged over a connection of its own, so that a ping never waits behind a large
// message. Pings and responses are the same wire.WatchReport. A server that notices a change
// sends one at once.
package detector

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/internal/task"
)

// Config is what a Detector needs.
type Config struct {
	ID      string          // of this server
	Context context.Context // ends when the server stops
	Tasks   *task.Group
	Dial    func(ctx context.Context, address string) (net.Conn, error)

	PingInterval    time.Duration        // to the leader, while it responds
	IdleInterval    time.Duration        // the same while the detector is idle; it never is unless this is twice as long
	Timeout         time.Duration        // a peer that has not responded for that long is silent
	Overdue         func() time.Duration // the least time after which a leader that has always been prompt is lost
	ConnectTimeout  time.Duration
	PaddingInterval time.Duration // between two pings that test the MTU

	Local Local
	Tuner Tuner
	// OnPeerDiskStall is called for each report that says that a peer's disk is stalled. It must not block.
	OnPeerDiskStall func()

	Logger      hclog.Logger
	Transitions *prometheus.CounterVec // of peers, by their new state
	Stalls      prometheus.Counter     // of this process
}

// Tuner widens timeouts according to the delays that the detector reports.
type Tuner interface {
	Widen(time.Duration) time.Duration
	ObserveDelay(time.Duration)
	SetIdle(bool)
}

// Local is the source of what this server reports about itself.
type Local struct {
	// Report returns a new report with the Raft state and the health. The detector adds the rest.
	Report    func() *wire.WatchReport
	Leader    func() (id raft.ServerID, lastContact time.Time)
	LastIndex func() uint64
	LastEntry func() (term, index uint64) // costly
}

// Detector pings all other members, and publishes what it learns as a View. It is safe for
// concurrent use.
type Detector struct {
	cfg         Config
	logger      hclog.Logger
	incarnation string
	events      chan struct{}
	view        atomic.Pointer[View]
	muted       atomic.Bool
	waiting     atomic.Int64 // requests that have waited for the leader for more than a moment

	mu        sync.Mutex
	peers     []*monitor    // sorted by ID
	stalledAt time.Time     // see View
	changed   chan struct{} // see View
	stalls    peak          // of all servers

	// The idle state, also under mu.
	idle       bool
	alertedAt  time.Time  // when something was wrong last
	leadership leadership // at the last UpdateIdle

	// What this server's reports say, also under mu.
	sequence      uint64
	nominee       string
	leaderLost    bool
	diskStalled   bool
	diskGoodUntil time.Time
}

// monitor is the state of one peer's pings. Its Peer and the fields from connectedAt on are guarded by Detector.mu.
type monitor struct {
	Peer
	address    raft.ServerAddress
	cancel     context.CancelFunc
	pingNow    chan struct{}
	reschedule chan struct{} // the next ping may be due sooner

	connectedAt time.Time     // of the latest session's first ping
	pingedAt    time.Time     // of the last ping
	askedAt     time.Time     // of the session's first ping since the last response; zero if there was none
	requestedAt time.Time     // of the first waiting request that was sent after the leader was last heard
	late        bool          // that ping has taken longer than usual
	excused     time.Duration // how long this process has been late since QuietSince
	jitter      peak          // of round trips, and of this process's delays
	recent      recentDelays  // the same

	pingArrivedAt time.Time // of the peer's last ping
	quickPings    int       // how many of those in a row have come at short intervals
}

// quiet is for how long the peer has not responded while this process was running.
func (p *monitor) quiet(now time.Time) time.Duration {
	if p.QuietSince.IsZero() {
		return 0
	}
	return now.Sub(p.QuietSince) - p.excused
}

// New returns a detector without peers; see Watch.
func New(cfg Config) *Detector {
	d := &Detector{cfg: cfg, logger: cfg.Logger.Named("detector"), incarnation: rand.Text(), events: make(chan struct{}, 1), changed: make(chan struct{})}
	d.publishLocked(false)
	return d
}

// timeout is how long a peer may be quiet now.
func (d *Detector) timeout() time.Duration { return d.cfg.Tuner.Widen(d.cfg.Timeout) }

// View returns the latest view. It takes no lock.
func (d *Detector) View() *View { return d.view.Load() }

// publishLocked replaces the view. Every change of a peer must be followed by it. With
// changed, it then wakes those who wait on View.Changed.
func (d *Detector) publishLocked(changed bool) {
	old := d.changed
	if changed {
		d.changed = make(chan struct{})
	}
	v := &View{StalledAt: d.stalledAt, Idle: d.idle, Changed: d.changed, timeout: d.timeout(), peers: make([]Peer, len(d.peers))}
	for i, p := range d.peers {
		v.peers[i] = p.Peer
	}
	d.view.Store(v)
	if changed {
		close(old)
	}
}

// Events receives when the view has changed in a way that matters for an election. It is for
// one receiver.
func (d *Detector) Events() <-chan struct{} { return d.events }

// Notify sends an event, unless one is pending.
func (d *Detector) Notify() { signal(d.events) }

// Watch pings the servers at these addresses, and no others.
func (d *Detector) Watch(addresses map[raft.ServerID]raft.ServerAddress) {
	d.mu.Lock()
	defer d.mu.Unlock()
	before := len(d.peers)
	d.peers = slices.DeleteFunc(d.peers, func(p *monitor) bool {
		if addresses[p.ID] == p.address {
			return false
		}
		p.cancel()
		return true
	})
	removed := len(d.peers) < before
	for id, address := range addresses {
		if d.monitorLocked(id) != nil {
			continue
		}
		ctx, cancel := context.WithCancel(d.cfg.Context)
		p := &monitor{Peer: Peer{ID: id, LostAt: time.Now()}, address: address, cancel: cancel, pingNow: make(chan struct{}, 1), reschedule: make(chan struct{}, 1)}
		if !d.cfg.Tasks.Go(func() { d.keepConnected(ctx, p) }) {
			cancel()
			break
		}
		d.peers = append(d.peers, p)
	}
	slices.SortFunc(d.peers, func(a, b *monitor) int { return cmp.Compare(a.ID, b.ID) })
	d.publishLocked(removed)
}

func (d *Detector) monitorLocked(id raft.ServerID) *monitor {
	for _, p := range d.peers {
		if p.ID == id {
			return p
		}
	}
	return nil
}

// setState changes a peer's state, and tells all peers.
func (d *Detector) setState(p *monitor, s State, reason string) {
	d.mu.Lock()
	old := p.State
	if old == s {
		d.mu.Unlock()
		return
	}
	p.State = s
	if old == Up {
		p.LostAt = time.Now()
	}
	if old == Up || s == Dead {
		p.Failures++
	}
	d.publishLocked(true)
	if old != Unknown || s != Up {
		d.broadcastLocked()
	}
	d.mu.Unlock()
	d.cfg.Transitions.WithLabelValues(s.String()).Inc()
	d.logger.Info("peer changed", "peer", string(p.ID), "state", s.String(), "was", old.String(), "reason", reason)
	d.Notify()
}

// onResponse records a peer's response to a ping.
func (d *Detector) onResponse(p *monitor, r *wire.WatchReport) {
	d.mu.Lock()
	if !p.askedAt.IsZero() {
		d.cfg.Tuner.ObserveDelay(time.Since(p.askedAt))
	}
	p.HeardAt, p.Refused, p.QuietSince, p.askedAt, p.late, p.excused = time.Now(), false, time.Time{}, time.Time{}, false, 0
	if d.idle {
		signal(p.reschedule) // saves the wakeup that would look for this response
	}
	overdue := !p.OverdueAt.IsZero()
	p.OverdueAt = time.Time{}
	restarted := p.Incarnation != "" && p.Incarnation != r.Incarnation
	p.Incarnation = r.Incarnation
	if restarted {
		p.Failures++
	}
	if restarted || overdue {
		d.broadcastLocked()
	}
	d.publishLocked(restarted || overdue)
	d.mu.Unlock()
	if restarted {
		d.cfg.Transitions.WithLabelValues("restarted").Inc()
		d.logger.Info("peer has restarted", "peer", string(p.ID))
	}
	if restarted || overdue {
		d.Notify()
	}
	d.setState(p, Up, "it responds")
	d.onReport(r)
}

// onReport records a peer's report, from a ping or from a response.
func (d *Detector) onReport(r *wire.WatchReport) {
	d.mu.Lock()
	p := d.monitorLocked(raft.ServerID(r.ID))
	if p == nil || p.Report != nil && p.Report.Incarnation == r.Incarnation && r.Sequence < p.Report.Sequence {
		d.mu.Unlock()
		return // it is not a member, or a newer report has overtaken this one
	}
	old := p.Report
	p.Report, p.ReportedAt = r, time.Now()
	if !r.DiskHangs {
		p.DiskStalledAt = time.Time{}
	} else if p.DiskStalledAt.IsZero() {
		p.DiskStalledAt = p.ReportedAt
	}
	if troubled(r) {
		d.alertLocked()
	}
	d.publishLocked(old != nil && old.DiskHangs != r.DiskHangs)
	d.mu.Unlock()
	if old == nil || affectsElection(old, r) {
		d.Notify()
	}
	if r.DiskHangs {
		d.cfg.OnPeerDiskStall()
	}
}

// affectsElection reports whether two reports differ in what an election depends on.
func affectsElection(a, b *wire.WatchReport) bool {
	return a.Term != b.Term || a.State != b.State || a.LastTerm != b.LastTerm || a.LastIndex != b.LastIndex ||
		a.Elect != b.Elect || a.Incarnation != b.Incarnation || a.Behind != b.Behind || !slices.Equal(a.Peers, b.Peers)
}

// onDisconnect sets the peer's state after a connection has ended or could not be opened.
func (d *Detector) onDisconnect(p *monitor, err error) {
	refused := errors.Is(err, syscall.ECONNREFUSED)
	leader, _ := d.cfg.Local.Leader()
	d.mu.Lock()
	d.expectResponseLocked(p, leader, time.Now())
	was, quiet := p.State, p.quiet(time.Now())
	p.askedAt, p.late = time.Time{}, false
	if p.Refused != refused {
		p.Refused = refused
		d.publishLocked(true)
	}
	d.mu.Unlock()
	switch {
	case was == Unknown:
	case refused:
		d.setState(p, Dead, err.Error())
	case was == Dead:
	case was != Up && quiet >= d.timeout(), errors.Is(err, errSilent):
		d.setState(p, Silent, err.Error())
	case was == Up:
		d.setState(p, Suspect, err.Error())
	}
}

// onLate records that the goroutine of a peer ran later than it should have. A starved process
// must not blame its peers for its own delays. They at most double the timeout, so that it still
// finds a hung leader.
func (d *Detector) onLate(p *monitor, late time.Duration) {
	if late < d.cfg.PingInterval/4 {
		return
	}
	stalled := late > d.timeout()/2
	d.cfg.Tuner.ObserveDelay(late)
	d.mu.Lock()
	d.recordDelayLocked(p, late, time.Now())
	p.excused = min(p.excused+min(late, p.quiet(time.Now())), d.timeout())
	d.mu.Unlock()
	if stalled {
		d.onLocalStall(late)
	}
}

// onLocalStall restarts the timeouts of all peers, because this process itself was stalled:
// responses may have arrived that it has not read yet.
func (d *Detector) onLocalStall(duration time.Duration) {
	now := time.Now()
	d.mu.Lock()
	known := now.Sub(d.stalledAt) < duration/2 // the goroutine of each peer notices it
	d.stalledAt = now
	for _, p := range d.peers {
		if p.HeardAt, p.excused = now, 0; !p.QuietSince.IsZero() {
			p.QuietSince = now
		}
	}
	d.alertLocked()
	d.publishLocked(false)
	d.mu.Unlock()
	if !known {
		d.cfg.Stalls.Inc()
		d.logger.Warn("this server was stalled", "for", duration.Round(time.Millisecond))
	}
}
