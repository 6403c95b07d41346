package consensus

import (
	"slices"
	"strconv"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/cluster/consensus/internal/clock"
	"github.com/shepherd-project/shepherd/cluster/consensus/internal/disk"
	"github.com/shepherd-project/shepherd/cluster/consensus/internal/timeouts"
	"github.com/shepherd-project/shepherd/cluster/internal/quorum"
	"github.com/shepherd-project/shepherd/cluster/internal/repairlog"
	"github.com/shepherd-project/shepherd/cluster/internal/termlog"
	"github.com/shepherd-project/shepherd/cluster/storage"
	"github.com/shepherd-project/shepherd/fsm"
)

// replica is the local Raft member: its configuration, its log and state, and the leader that
// it knows. Every component of a Node embeds it, and it refers to none of them. A component
// names the others that it needs in its own fields; Node.wire connects them.
type replica struct {
	cfg      Config
	timing   Timing          // scaled
	timeouts *timeouts.Tuner // widens some of timing while servers are busy
	logger   hclog.Logger
	metrics  *metrics
	lifecycle

	files *storage.Files
	disk  *disk.Store // files, as Raft sees them
	store *fsm.Store
	clock *clock.Clock

	repairs repairlog.Writer

	transport  *Transport                // nil if NewTransport did not make Config.Transport
	raft       *raft.Raft                // set before the first task starts
	started    atomic.Pointer[raft.Raft] // the same, for code that Raft calls while it starts
	leadership atomic.Pointer[leadership]
	terms      *termlog.Log
}

// roundTimeout is the timeout for asking a majority once.
func (r *replica) roundTimeout() time.Duration { return r.timeouts.Widen(r.timing.Round) }

// servers is the latest configuration, committed or not, as Raft itself uses it.
func (r *replica) servers() []raft.Server {
	return r.raft.GetConfiguration().Configuration().Servers
}

// others returns the servers without this one.
func (r *replica) others(servers []raft.Server) (list []raft.Server) {
	for _, s := range servers {
		if string(s.ID) != r.cfg.ID {
			list = append(list, s)
		}
	}
	return list
}

// voterIDs lists the voters of the latest configuration.
func (r *replica) voterIDs() (ids []string) {
	for _, v := range quorum.Voters(r.servers()) {
		ids = append(ids, string(v.ID))
	}
	return ids
}

func (r *replica) isVoter() bool {
	return slices.ContainsFunc(r.servers(), func(s raft.Server) bool {
		return string(s.ID) == r.cfg.ID && s.Suffrage == raft.Voter
	})
}

// lastEntry is the end of the log, or of the snapshot if that is newer. Raft offers
// these numbers only as text.
func (r *replica) lastEntry() (term, index uint64) {
	stats := r.raft.Stats()
	number := func(key string) uint64 {
		v, err := strconv.ParseUint(stats[key], 10, 64)
		if err != nil {
			r.logger.Error("raft's statistics cannot be read", "key", key, "error", err)
		}
		return v
	}
	term, index = number("last_log_term"), number("last_log_index")
	if snapshot := number("last_snapshot_index"); snapshot > index {
		term, index = number("last_snapshot_term"), snapshot
	}
	return term, index
}

// memberOf finds a server by ID or name.
func memberOf(servers []raft.Server, name string) (raft.Server, bool) {
	for _, s := range servers {
		if string(s.ID) == name || ServerName(string(s.ID)) == name {
			return s, true
		}
	}
	return raft.Server{}, false
}
