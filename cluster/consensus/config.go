package consensus

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net"
	"net/http"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/consensus/internal/transport"
	"github.com/shepherd-project/shepherd/cluster/internal/raftlog"
	"github.com/shepherd-project/shepherd/cluster/seal"
	"github.com/shepherd-project/shepherd/cluster/storage"
	"github.com/shepherd-project/shepherd/fsm"
)

// Timing holds every period and timeout of a node. Scale is the one knob for slow links.
// It multiplies all of the durations, but does not lengthen Collect.
type Timing struct {
	Scale float64

	Heartbeat   time.Duration // a follower without contact for that long calls an election
	Election    time.Duration // a candidate without a result for that long tries again
	LeaderLease time.Duration // a leader without a majority for that long steps down
	Commit      time.Duration // how long an idle leader waits before it tells followers the commit index
	Transport   time.Duration // timeout for one Raft RPC, and for connecting to a peer

	Forward time.Duration // timeout for Forward over all leaders
	Propose time.Duration // timeout for one proposal, from enqueuing to its result
	Read    time.Duration // timeout for ReadIndex over all leaders
	Round   time.Duration // timeout for asking a majority once
	Collect time.Duration // how long an agent's heartbeat waits for others, so that all go to the other servers in one message
	Promote time.Duration // how often a leader checks whether a non-voter has caught up
	Status  time.Duration // timeout for asking the members for their state

	Majority time.Duration // reads and writes wait that long for a leader before they ask whether a quorum responds

	Snapshot time.Duration // how often to check whether the log should be compacted

	Compare time.Duration // how often a server compares its state with that of the others

	Ping         time.Duration // how often the failure detector pings the leader, and all peers when something is wrong
	Silence      time.Duration // a peer that has not responded for that long is lost
	Standby      time.Duration // how long the next in rank waits for the first to campaign
	ElectionWait time.Duration // how long to wait for the result of an election that has begun

	DiskStall time.Duration // a leader gives up when a call to its log stalls for that long, if others can go on
}

// Config is what a Node needs. Fields without a default must be set.
type Config struct {
	// ID is the server's Raft ID: its name plus a random suffix drawn once per
	// data directory, never used again with an empty disk.
	ID string
	// Name is what people call the server.
	Name string
	// Address is the host:port that the other servers reach it at.
	Address string
	// Bootstrap makes this server the only member of a new cluster, if the
	// data directory is empty. It is ignored otherwise.
	Bootstrap bool

	// Store is the state machine. The node is the only one to apply to it.
	Store *fsm.Store
	// Keys are the data keys that log entries and snapshots are sealed with. Nil:
	// nothing is sealed, and nothing sealed can be read.
	Keys *seal.Ring
	// Transport carries Raft's RPCs; see NewTransport. The node closes it.
	Transport raft.Transport
	// DialLink opens a link to the server at an address.
	DialLink func(ctx context.Context, address string) (net.Conn, error)
	// LinkListener accepts the links of other servers, whose role it has
	// checked. The node closes it.
	LinkListener net.Listener

	// Handler is the leader's half of every forwarded request. It runs only on
	// a leader whose state is complete, once at a time for one attempt of a
	// request, and under a context that the client cannot cancel.
	Handler func(ctx context.Context, req *wire.Request) *wire.Response
	// LinkHandler serves all paths on links that are not under /link/. Nil: none.
	LinkHandler http.Handler

	// The log, votes and snapshots.
	storage.Config

	// Wall reads this host's wall clock, which may be wrong and may jump. It only
	// serves to find out how long the whole cluster was down. Waiting and ages use the
	// monotonic clock, of package time. Nil: time.Now.
	Wall func() time.Time

	Timing Timing
	// FailureDetector calls an election as soon as a majority has lost the
	// leader, instead of waiting for Timing.Heartbeat. It needs a Transport
	// made by NewTransport.
	FailureDetector bool
	// HasCPUQuota reports whether the kernel stops this process when it has used its CPU time. A sudden load then
	// causes long pauses without warning, so this server gives a silent leader all of Timing.Silence. It may be nil.
	HasCPUQuota func() bool
	// GiveUp is called, at most once, when this server leads, its disk stalls and
	// the others can go on without it: it must close the server's listener and
	// connections at once and then end the process, which may not succeed while
	// the disk stalls. The node is of no use afterwards; Shutdown may not return.
	// Nil: such a leader stays. It needs FailureDetector.
	GiveUp func(error)
	// DeadServerGrace is how long a voter may be dead before the leader removes
	// it, as long as three are left; DeadJoinerGrace is the same for servers that
	// have no vote yet. Zero: never.
	DeadServerGrace, DeadJoinerGrace time.Duration
	// MaxBatch and MaxBatchBytes limit the commands in one log entry.
	MaxBatch      int
	MaxBatchBytes int
	// MaxPending limits the commands that wait for an entry.
	MaxPending int
	// MaxForwards limits the forwarded requests that a leader handles at once.
	MaxForwards int
	// The next snapshot is due after SnapshotThreshold entries, or after SnapshotBytes
	// bytes of entries.
	SnapshotThreshold uint64

	Logger     hclog.Logger          // nil: silent
	Registerer prometheus.Registerer // nil: no metrics are registered
}

// defaultLeaderLease shrinks with a shorter Heartbeat. No read relies on the lease. A shorter one
// deposes busy leaders; a longer one delays replacing a leader that sends but receives nothing.
const defaultLeaderLease = 500 * time.Millisecond

// DefaultTiming returns periods that were measured on a busy host: there were no
// elections without a cause.
func DefaultTiming() Timing {
	return Timing{
		Scale:        1,
		Heartbeat:    500 * time.Millisecond,
		Election:     500 * time.Millisecond,
		LeaderLease:  defaultLeaderLease,
		Commit:       50 * time.Millisecond,
		Transport:    2 * time.Second,
		Forward:      30 * time.Second,
		Propose:      10 * time.Second,
		Read:         10 * time.Second,
		Round:        500 * time.Millisecond,
		Collect:      100 * time.Millisecond,
		Promote:      50 * time.Millisecond,
		Status:       time.Second,
		Majority:     2 * time.Second,
		Snapshot:     30 * time.Second,
		Compare:      5 * time.Second,
		Ping:         50 * time.Millisecond,
		Silence:      300 * time.Millisecond,
		Standby:      60 * time.Millisecond,
		ElectionWait: 500 * time.Millisecond,
		DiskStall:    2 * time.Second,
	}
}

// DefaultConfig returns a Config with all defaults. The fields without one must still
// be set.
func DefaultConfig() Config {
	return Config{
		Config:            storage.DefaultConfig(),
		Timing:            DefaultTiming(),
		FailureDetector:   true,
		DeadServerGrace:   72 * time.Hour,
		DeadJoinerGrace:   time.Hour,
		MaxBatch:          512,
		MaxBatchBytes:     512 << 10,
		MaxPending:        16384,
		MaxForwards:       4096,
		SnapshotThreshold: 8192,
	}
}

// scaled returns the timing with Scale applied.
func (t Timing) scaled() Timing {
	collect := t.Collect
	for _, d := range t.durations() {
		*d.value = time.Duration(float64(*d.value) * t.Scale)
	}
	// Collect delays every heartbeat, and the timeouts of agents and of the node controllers do not scale.
	t.Collect = min(t.Collect, collect)
	return t
}

// idleInterval is the time between the pings and heartbeats of an idle cluster. It is 0 if the other
// settings leave no room for that, and with longer ones than the defaults, which send little anyway.
func (t *Timing) idleInterval() time.Duration {
	if t.Heartbeat > DefaultTiming().Heartbeat || t.Heartbeat > min(t.LeaderLease, 10*t.Ping) {
		return 0
	}
	return t.Heartbeat / 2
}

// namedDuration has the name by which users set it; some have none.
type namedDuration struct {
	name  string
	value *time.Duration
}

func (t *Timing) durations() []namedDuration {
	return []namedDuration{
		{"raft-heartbeat", &t.Heartbeat}, {"raft-election", &t.Election}, {"raft-leader-lease", &t.LeaderLease}, {"raft-commit", &t.Commit},
		{"raft-transport", &t.Transport}, {"forward-timeout", &t.Forward}, {"propose-timeout", &t.Propose}, {"read-timeout", &t.Read},
		{"round-timeout", &t.Round}, {"collect", &t.Collect}, {"promote-interval", &t.Promote}, {"status-timeout", &t.Status},
		{"majority-timeout", &t.Majority}, {"snapshot-interval", &t.Snapshot}, {"compare", &t.Compare}, {"detector-ping", &t.Ping},
		{"detector-silence", &t.Silence}, {"detector-standby", &t.Standby}, {"detector-patience", &t.ElectionWait}, {"disk-stall", &t.DiskStall},
	}
}

// Validate names every setting that cannot work.
func (t *Timing) Validate() error {
	var errs []error
	if math.IsNaN(t.Scale) || t.Scale < 0.01 || t.Scale > 100 {
		errs = append(errs, fmt.Errorf("timing-scale %v is not between 0.01 and 100", t.Scale))
	}
	for _, d := range t.durations() {
		if *d.value < time.Millisecond {
			errs = append(errs, fmt.Errorf("%s is %v, at least 1ms is needed", d.name, *d.value))
		}
	}
	if t.LeaderLease > t.Heartbeat && t.LeaderLease != defaultLeaderLease {
		errs = append(errs, fmt.Errorf("raft-leader-lease %v is longer than raft-heartbeat %v", t.LeaderLease, t.Heartbeat))
	}
	if t.Election < t.Heartbeat {
		errs = append(errs, fmt.Errorf("raft-election %v is shorter than raft-heartbeat %v", t.Election, t.Heartbeat))
	}
	if t.DiskStall < 4*t.Ping {
		errs = append(errs, fmt.Errorf("disk-stall %v is less than four times detector-ping, %v", t.DiskStall, t.Ping))
	}
	if t.Silence < 4*t.Ping {
		errs = append(errs, fmt.Errorf("detector-silence %v is less than four times detector-ping, %v", t.Silence, t.Ping))
	}
	return errors.Join(errs...)
}

// Validate names every field that is missing or cannot work.
func (c *Config) Validate() error {
	var errs []error
	need := func(ok bool, what string) {
		if !ok {
			errs = append(errs, errors.New(what))
		}
	}
	need(c.ID != "", "server ID is missing")
	need(c.Name != "", "server name is missing")
	need(c.Address != "", "server address is missing")
	need(c.DataDir != "" || c.Log != nil && c.Stable != nil && c.Snapshots != nil, "data directory is missing")
	need(c.Store != nil, "store is missing")
	need(c.Transport != nil, "transport is missing")
	need(c.DialLink != nil, "link dialer is missing")
	need(c.LinkListener != nil, "link listener is missing")
	need(c.Handler != nil, "request handler is missing")
	need(c.DeadServerGrace >= 0 && c.DeadJoinerGrace >= 0, "deadServerGrace and deadJoinerGrace must not be negative")
	need(c.MaxBatch > 0, "maxBatch must be positive")
	need(c.MaxBatchBytes > 0, "maxBatchBytes must be positive")
	need(c.MaxPending > 0, "maxPending must be positive")
	need(c.MaxForwards > 0, "maxForwards must be positive")
	need(c.SnapshotThreshold > 0, "snapshotThreshold must be positive")
	need(c.SnapshotBytes > 0, "snapshotBytes must be positive")
	need(c.TrailingLogs > 0, "trailingLogs must be positive")
	need(c.TrailingBytes > 0, "trailingBytes must be positive")
	need(c.SnapshotsKept > 0, "snapshotsKept must be positive")
	errs = append(errs, c.Timing.Validate())
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("cluster configuration: %w", err)
	}
	return nil
}

// raftConfig is the part of the configuration that Raft itself wants. t has
// been scaled.
func (c *Config) raftConfig(t Timing) *raft.Config {
	r := raft.DefaultConfig()
	r.LocalID = raft.ServerID(c.ID)
	r.HeartbeatTimeout = t.Heartbeat
	r.ElectionTimeout = t.Election
	r.LeaderLeaseTimeout = min(t.LeaderLease, t.Heartbeat)
	r.CommitTimeout = t.Commit
	r.MaxAppendEntries = transport.MaxEntries
	r.BatchApplyCh = true
	r.ShutdownOnRemove = false
	r.SnapshotInterval = t.Snapshot
	r.SnapshotThreshold = c.SnapshotThreshold
	r.TrailingLogs = 1 // the storage keeps more
	r.PreVoteDisabled = false
	r.NoLegacyTelemetry = true
	r.Logger = raftlog.New(c.Logger.Named("raft"))
	return r
}
