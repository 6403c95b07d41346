package consensus

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/cluster/consensus/internal/election"
	"github.com/shepherd-project/shepherd/cluster/internal/task"
	"github.com/shepherd-project/shepherd/cluster/internal/watermark"
)

const (
	// linkLog?committed=INDEX responds with an election.LogReport.
	linkLog = "/link/log"
	// witnessInterval is the time between two comparisons. An idle cluster with a leader makes none.
	witnessInterval = 250 * time.Millisecond
	// emptyTimeout is how long NoteEmpty holds. A server that waits to join asks more often.
	emptyTimeout = 30 * time.Second
)

// witness compares this server's log with those of its peers, in the background. oldlog.go has the rules that
// use the result. It is safe for concurrent use.
type witness struct {
	*replica
	health    *healthMonitor
	peers     *peers
	outsiders *outsiders
	marks     *watermark.Marks

	logged   string                        // the last obstacle in the log; only run uses it
	reported sync.Once                     // guards reportLoss
	latest   atomic.Pointer[logComparison] // nil before the first comparison
	empty    sync.Map                      // the time of NoteEmpty by server name
	heard    sync.Map                      // the IDs that hasComparedFor has refused since the last comparison began
	checked  sync.Map                      // the last historyCheck by server ID

	followed atomic.Value  // the election.Leader that was accepted last
	refused  atomic.Value  // the election.Leader that contradicted an entry of this server
	voted    atomic.Uint64 // the last term in which this server voted
	cleared  atomic.Uint64 // the term in which this server may count old voters

	mu      sync.Mutex
	highest election.LogReport // see ahead
}

type logComparison struct {
	election.Logs
	begun       time.Time
	unreachable map[string]int // by ID, for how many comparisons a peer was heard but did not respond; see hasComparedFor
}

// load reads the watermarks before Raft starts.
func (w *witness) load() (err error) {
	w.marks = new(watermark.Marks)
	if w.files.OnDisk() {
		last, committed := w.files.End()
		w.marks, err = watermark.Open(w.cfg.DataDir, w.cfg.ID, last, committed, w.logger)
	}
	return err
}

// run compares the logs after new entries, and all the time while this server has no place in a working cluster.
func (w *witness) run() {
	for applied := uint64(0); w.ctx.Err() == nil; {
		w.expireAhead()
		w.confirmCurrent()
		l := w.leadership.Load()
		others := w.others(w.servers())
		leaderless := l.leader == "" && time.Since(l.leaderless) > witnessInterval // a failover is over sooner
		switch {
		case leaderless, !w.health.caughtUp.Load():
			w.compare(append(others, w.outsiders.unknownCandidates()...))
		case applied != w.store.Applied():
			applied = w.store.Applied()
			w.compare(w.peers.view().WithoutDown(others, 0))
		}
		w.pause(nil, task.UntilTick(time.Now(), witnessInterval))
	}
}

func (w *witness) compare(servers []raft.Server) {
	c := &logComparison{begun: time.Now()}
	c.Ahead = w.ahead() // before the reports, so that the sound logs among them have reached it
	heard := w.takeHeard()
	own := w.report(0)
	voters := w.voterIDs()
	if own.Old { // the copy may be from before some of them joined
		voters = append(voters, w.marks.Members...)
	}
	for _, id := range voters {
		if name := ServerName(id); !slices.Contains(c.Voters, name) {
			c.Voters = append(c.Voters, name)
		}
	}
	c.Reports = w.collect(own, servers)
	c.unreachable = w.countUnreachable(c.Logs, heard)
	seen := make(map[string]uint64)
	for _, s := range w.others(w.servers()) {
		seen[string(s.ID)] = 0 // a member that is down keeps its watermark
	}
	for _, r := range c.Peers() {
		if !r.Forked {
			seen[r.ID] = min(r.Committed.Index, own.Committed.Index)
		}
	}
	w.marks.RaisePeers(seen)
	w.conclude(c.Logs)
	w.latest.Store(c)
	// The log outlasts the moment, and the others may be about to start. So only the status names the last resort.
	if obstacle := c.Obstacle(); obstacle != "" && obstacle != w.logged && own.Leader == "" {
		w.logged = obstacle
		w.logger.Warn(obstacle + " If no leader is elected, `sheepctl cluster status` says what to do")
	}
}

// ask returns the report of whichever server has the member's address.
func (w *witness) ask(ctx context.Context, s raft.Server) (r election.LogReport, err error) {
	// Both are read before the query, so that a sound peer has reached them when it responds.
	committed := w.entry(w.committed())
	known := w.marks.Peer(string(s.ID))
	text, err := w.peers.links.Post(ctx, string(w.peers.address(s)), fmt.Sprint(linkLog, "?committed=", committed.Index), nil)
	if err == nil {
		err = json.Unmarshal(text, &r)
	}
	if err != nil {
		return r, err
	}
	refused := w.refused.Load() == election.Leader{ID: r.ID, Term: r.Term}
	sameEpoch := r.Epoch == w.store.View().Epoch()
	r.Forked = refused || (sameEpoch && r.Contradicts(committed, w.entry(r.Common.Index)))
	r.Old = r.Old || (r.ID == string(s.ID) && r.Last.Index < known)
	if sameEpoch { // the logs of two epochs cannot be compared
		w.keepAhead(r)
	}
	return r, nil
}

func (w *witness) serveLink(rw http.ResponseWriter, r *http.Request) {
	committed, _ := strconv.ParseUint(r.URL.Query().Get("committed"), 10, 64) // 0 compares no entry
	w.respondJSON(rw, w.report(committed))
}

// report describes this server's log to a server that has committed up to an index.
func (w *witness) report(committed uint64) election.LogReport {
	l := w.leadership.Load()
	r := election.LogReport{ID: w.cfg.ID, Name: ServerName(w.cfg.ID), Term: w.raft.CurrentTerm(), Epoch: w.store.View().Epoch()}
	r.Committed = w.entry(w.committed())
	r.Common = w.entry(min(committed, r.Committed.Index))
	r.Last.Term, r.Last.Index = w.lastEntry()
	r.Old = w.isOld()
	if l.term == w.raft.CurrentTerm() { // the leader, the term and the log belong together
		r.Leader = string(l.leader)
	}
	c := w.latest.Load()
	reachesQuorum := c == nil || c.HasQuorum()
	r.CanLead = reachesQuorum && w.isVoter() && w.disk.Problem() == nil && w.health.current().cannotLead == nil
	for name, value := range w.empty.Range {
		if at := value.(time.Time); l.leader == "" && !at.Before(l.leaderless) && time.Since(at) < emptyTimeout {
			r.Empty = append(r.Empty, name.(string))
		}
	}
	return r
}

// committed is the last entry of this server's log that it knows to be committed.
func (w *witness) committed() uint64 {
	return max(w.marks.Committed, w.raft.AppliedIndex())
}

// entry identifies an entry of the log, or the last one of the snapshot. Raft counts a leader's snapshot as applied
// before it has deleted the log that the snapshot replaces, so the snapshot overrides an entry of another term.
func (w *witness) entry(index uint64) election.Entry {
	last, term := w.files.Snapshots.LatestEntry()
	var stored raft.Log
	inLog := w.files.Log.GetLog(index, &stored) == nil // the scrubber reports a damaged entry
	if inLog && (index != last || stored.Term == term) {
		return election.Entry{Index: index, Term: stored.Term, AppendedAt: stored.AppendedAt.UnixNano()}
	}
	if index == last {
		return election.Entry{Index: index, Term: term, AppendedAt: w.disk.Stamp(index, term)}
	}
	return election.Entry{Index: index}
}

// NoteEmpty records that the member at the address runs without a log, so an election need not wait for that log.
// The caller must have authenticated the member.
func (n *Node) NoteEmpty(name, address string) {
	if s, ok := memberOf(n.servers(), name); ok && string(n.peers.address(s)) == address {
		n.witness.empty.Store(ServerName(string(s.ID)), time.Now())
	}
}
