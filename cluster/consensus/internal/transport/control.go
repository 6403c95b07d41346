package transport

import (
	"context"
	"net"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/cluster/consensus/internal/detector"
	"github.com/shepherd-project/shepherd/cluster/consensus/internal/disk"
)

// Host is what a transport needs of its server.
type Host struct {
	Context    context.Context // ends when the server stops
	Timeout    time.Duration   // for a connection without progress
	QueueDelay time.Duration   // the most that a large transfer may add to the round trip
	MaxPause   time.Duration   // a leader that is silent for longer may have restarted and won an election
	Disk       *disk.Store     // nil without a server

	Address    func(raft.Server) raft.ServerAddress // where a member is reached
	Applied    func() uint64                        // the last applied entry; 0 if it is not known
	Leads      func(term uint64) bool
	Campaigns  func(term uint64) bool
	CannotLead func() error                               // while it fails, this server asks for no votes
	Probe      func(ctx context.Context, id string) error // one round trip to a member, beside Raft's connections
	OnVote     func(took time.Duration)                   // for each response to a vote request

	// CheckSender is called for each RPC from the network. An error refuses it.
	CheckSender func(raft.Server) error
	// VoterFor returns the ID under which Raft gets the request of a candidate with that last entry.
	VoterFor func(candidate raft.Server, lastTerm, lastIndex uint64) raft.ServerID

	// Logs is nil without a server.
	Logs LogRules
}

// LogRules keep old logs from deciding an election, and two histories apart. Only Follows and Compare may block.
type LogRules interface {
	// Supports reports whether this server may vote for a candidate with that last entry, itself included.
	Supports(candidate raft.ServerID, lastTerm, lastIndex uint64) bool
	// Voted returns what this server sends with a vote. CountsVote gets that on the candidate.
	Voted(term uint64) (lastIndex uint64, old bool)
	CountsVote(voter raft.ServerID, term, lastIndex uint64, old bool) bool
	CountsPreVote(voter raft.ServerID, term uint64) bool
	// Follows is called for each RPC of a leader. An error refuses the RPC.
	Follows(leader raft.Server, term uint64) error
	// Refuse is called for a leader that has another entry at an index, in the same term. It returns the RPC's error.
	Refuse(leader raft.Server, term, index uint64) error
	// Compare asks a leader for its committed entries. It fails unless they are of this server's history.
	Compare(leader raft.Server) error
}

// noHost is the host of a transport without a server.
func noHost(timeout time.Duration) *Host {
	return &Host{
		Context: context.Background(), Timeout: timeout, QueueDelay: 50 * time.Millisecond,
		Address:    func(s raft.Server) raft.ServerAddress { return s.Address },
		Applied:    func() uint64 { return 0 },
		Leads:      func(uint64) bool { return true },
		Campaigns:  func(uint64) bool { return false },
		CannotLead: func() error { return nil },
		Probe:      func(context.Context, string) error { return nil },
		OnVote:     func(time.Duration) {},

		CheckSender: func(raft.Server) error { return nil },
		VoterFor:    func(s raft.Server, _, _ uint64) raft.ServerID { return s.ID },
	}
}

// Routing is what a transport needs of the failure detector, for the append gate and for relays.
type Routing struct {
	Peers        func() *detector.View
	PingInterval time.Duration // heartbeats wait for the next ping
	IdleInterval time.Duration // the same while the detector is idle
	PollInterval time.Duration // how often the append gate checks Host.Leads

	Relay     func(to raft.ServerID) (via string) // "" for a direct connection
	DialRelay func(via, to string, timeout time.Duration) (net.Conn, error)
}

// Attach connects the transport to its server, before Raft starts.
func (t *Transport) Attach(h Host) { t.layer.host.Store(&h) }

// Log is the log that Raft must use with an attached transport.
func (t *Transport) Log() raft.LogStore {
	h := t.layer.host.Load()
	return placeholderLog{h.Disk, h.Applied}
}

// SetRouting enables the append gate and relays.
func (t *Transport) SetRouting(r Routing) { t.layer.routing.Store(&r) }

// SetResigned stops or resumes heartbeats, entries and vote requests.
func (t *Transport) SetResigned(resigned bool) { t.resigned.Store(resigned) }

// LastTakeoverOrder returns when a leader last told this server to campaign, or zero.
func (t *Transport) LastTakeoverOrder() time.Time {
	if at := t.ordered.Load(); at != nil {
		return *at
	}
	return time.Time{}
}

// AnnounceCommit tells the followers the commit index. The caller must read it before the term.
func (t *Transport) AnnounceCommit(term, index uint64) { t.commits.publish(term, index) }

// DialForPeer connects to a member directly, for a peer whose traffic this server relays.
func (t *Transport) DialForPeer(member raft.Server, timeout time.Duration) (net.Conn, error) {
	conn, err := t.layer.dialMember(string(member.ID), member.Address, timeout)
	if err != nil {
		return nil, err
	}
	return pacedWrites{t.layer.pace(conn, string(member.ID)), conn}, nil
}

// Abort closes all connections and refuses new ones. Unlike Close, it waits for no goroutine.
func (t *Transport) Abort() { t.layer.open.CloseAll() }

// Stats are the counters of a transport.
type Stats struct {
	VoteRetries    uint64
	Holds          uint64 // times that the append gate held entries back
	Installs       uint64 // snapshots from leaders that Raft began to read
	StaleSnapshots uint64 // snapshots from leaders that were refused
	OpenConns      int
}

// Stats returns the current counters.
func (t *Transport) Stats() Stats {
	return Stats{t.voteRetries.Load(), t.holds.Load(), t.installs.Load(), t.staleSnapshots.Load(), t.layer.open.Len()}
}
