package wire

// Paths on a server link.
const (
	LinkForward   = "/link/v1/forward"
	LinkReadIndex = "/link/v1/readindex"
	LinkTerm      = "/link/v1/term"
	LinkHeartbeat = "/link/v1/heartbeat"
	LinkAges      = "/link/v1/ages"
	LinkStatus    = "/link/v1/status"
	LinkTransfer  = "/link/v1/transfer"
	LinkLevel     = "/link/v1/level"
	LinkKeys      = "/link/v1/keys"
	LinkDigest    = "/link/v1/digest"
	LinkMeet      = "/link/v1/meet"
	// LinkProbes takes a JSON list of ProbeReports.
	LinkProbes = "/link/v1/probes"
	// LinkWatch is upgraded to a stream of WatchReports in both directions:
	// each one is preceded by its length in two bytes, the high one first.
	LinkWatch = "/link/v1/watch"
	// LinkRelay is upgraded to a Raft connection to the member whose ID is in the
	// query parameter "to".
	LinkRelay = "/link/v1/relay"
)

// WatchProtocol is the name that LinkWatch upgrades a connection to.
const WatchProtocol = "shepherd-watch"

// RelayProtocol is the name that LinkRelay upgrades a connection to.
const RelayProtocol = "shepherd-relay/1"

// HeaderTimeout tells the leader, on LinkForward, how many milliseconds the
// sender is still going to wait.
const HeaderTimeout = "Shepherd-Timeout-Ms"

// ServerStatus is one server's own view, exchanged over links.
type ServerStatus struct {
	ID           string
	Name         string
	Term         uint64
	Leader       string // ID of the leader it follows, "" if none
	LastIndex    uint64
	AppliedIndex uint64
	Problem      string // why it cannot do its work, "" if it can
	Notice       string // what an administrator has to look at, although it works
	MaxLevel     uint64 // the highest command level that its build can apply
	Version      string // its Release as text; see Supported
	KnowsTime    bool   // it has learned the cluster time
	ClockOffset  int64  // how far its wall clock is ahead of that, in nanoseconds
	LastTerm     uint64 // of its last entry
	Epoch        uint64 // the restore epoch of its state
	Cause        Cause  // of Problem or Notice
}

// LevelPromise asks a server to write down, before it answers, that no build that
// cannot apply this level must ever run on its data.
type LevelPromise struct{ Level uint64 }

// DataKeys hands the sender's data keys to another server, which stores them and
// answers with all of its own. Without keys it only asks. Secret.
type DataKeys struct {
	ID   string // of the sender
	Keys []byte // as cluster/seal encodes them
}

// TermQuery asks a voter for its term. From is the asker's ID, Term its own.
type TermQuery struct {
	From string
	Term uint64
}

// TermReply is a voter's term at some moment after the query arrived.
type TermReply struct {
	ID   string
	Term uint64
	// Wall is its wall clock in Unix nanoseconds.
	Wall int64
	// Time is its cluster time in Unix nanoseconds, 0 while it knows none. Offset is the sum of
	// the steps that Time includes.
	Time, Offset int64
}

// ReadIndexReply tells a replica up to which entry it must have applied.
type ReadIndexReply struct {
	Term  uint64
	Index uint64
	// NotLeader: ask somebody else.
	NotLeader bool
}

// DigestQuery asks a server for the digest of its state after one entry.
type DigestQuery struct{ Index uint64 }

// DigestReply is the answer to a DigestQuery. Version is what the digest
// covers, 0 if the server does not have that entry, or not any more.
type DigestReply struct {
	ID      string
	Version uint64
	Epoch   uint64
	Sum     []byte
}

// WatchReport is what a server knows about itself and its peers. It is sent as
// the question "are you there" and as the answer.
type WatchReport struct {
	ID string
	// Incarnation names one run of the server's process.
	Incarnation string
	Term        uint64
	// State is Raft's: 0 follower, 1 candidate, 2 leader, 3 shut down.
	State uint64
	// LastTerm and LastIndex are of the log's last entry. They are 0 while the
	// sender hears all peers and nobody's disk hangs.
	LastTerm, LastIndex uint64
	// Elect is the ID of the server that the sender wants to lead, because the
	// leader of Term is lost; "" if none.
	Elect string
	Peers []PeerView
	// Sequence grows with each report of one incarnation: reports travel on two
	// connections, and an older one may arrive later.
	Sequence uint64
	// DiskHangs: a call to the sender's log does not return. Whoever hears that
	// tries its own disk; DiskWorks: that has just succeeded.
	DiskHangs, DiskWorks bool
	// DiskFails is why the sender's log could not be written a moment ago; empty
	// if it could.
	DiskFails string
	// Behind: the sender should not lead if another one can. It has started not
	// long ago and is still applying what was committed before, or cannot lead.
	Behind bool
	// Unfit: the sender cannot serve clients.
	Unfit bool
	// Padding is the number of filler bytes in the encoded report. The response to a
	// padded ping is padded alike, which tests the path's MTU in both directions.
	Padding int
}

// PeerView is whether a server hears another one. A peer that it never heard is
// not listed.
type PeerView struct {
	ID string
	// Incarnation is the last one that it heard.
	Incarnation string
	Heard       bool
	// RaftOnly: the peer counts as heard only because of its Raft heartbeats.
	RaftOnly bool
}

// Sender is the ID of the server that has sent the message.
func (m *ServerStatus) Sender() string { return m.ID }

// Sender is as in ServerStatus.
func (m *DataKeys) Sender() string { return m.ID }

// Sender is as in ServerStatus.
func (m *TermReply) Sender() string { return m.ID }

// Sender is as in ServerStatus.
func (m *DigestReply) Sender() string { return m.ID }

// Sender is as in ServerStatus.
func (m *HeartbeatRecorded) Sender() string { return m.ID }

// Sender is as in ServerStatus.
func (m *AgesReply) Sender() string { return m.ID }
