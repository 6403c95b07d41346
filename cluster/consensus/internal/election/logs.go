package election

import (
	"cmp"
	"slices"

	"github.com/shepherd-project/shepherd/cluster/internal/quorum"
)

// Entry identifies a log entry. Restored servers can use a term twice, so the leader's timestamp belongs to it.
// The timestamp and the term are 0 for a compacted entry. A snapshot's last entry has its term, and may have both.
type Entry struct {
	Index, Term uint64
	AppendedAt  int64
}

// LogReport is what a server says about its log. Servers exchange it as JSON.
type LogReport struct {
	ID, Name, Leader string // Leader is an ID
	Term, Epoch      uint64
	Last             LogPosition
	Committed        Entry
	Common           Entry    // the last entry that the asking server has committed too
	Old              bool     // the log ends before a committed entry that the server once had
	CanLead          bool     // the server is a sound voter, and reaches a quorum
	Empty            []string // names of members that have asked it for help, because they have no log
	Forked           bool     `json:"-"` // the server contradicts a committed entry of the asking server
}

// Contradicts reports whether the log cannot be of the same history as a log with these committed entries.
// common is that log's entry at the index of r.Common.
func (r LogReport) Contradicts(committed, common Entry) bool {
	if committed.Term == 0 || r.Committed.Term == 0 {
		return false
	}
	differs := common.AppendedAt != 0 && r.Common.AppendedAt != 0 && common != r.Common
	termsGoBack := cmp.Compare(committed.Index, r.Committed.Index)*cmp.Compare(committed.Term, r.Committed.Term) < 0
	leadsWithout := r.Leader == r.ID && r.Term >= committed.Term && r.Last.Index < committed.Index
	return differs || termsGoBack || leadsWithout
}

// HasCommittedBeyond reports whether the server has committed an entry that a log with that last entry lacks.
//
// It is false for a log that Raft ranks as high as the server's own. Such a log can lack the entry only if it is of
// another history. Raft would not elect the server against it, so the two would block each other.
func (r LogReport) HasCommittedBeyond(last LogPosition) bool {
	if r.Forked || r.Last.compare(last) <= 0 {
		return false
	}
	return last.Index < r.Committed.Index || last.Term < r.Committed.Term
}

// Logs is one comparison of the servers' logs. Voters are names, because a restored server may know a peer by an
// earlier ID.
type Logs struct {
	Voters  []string
	Reports []LogReport // of the servers that responded; the first is this server's
	Ahead   LogReport   // the earlier report with the highest committed entry, or the zero value
}

// Peers returns the reports of the other servers.
func (l Logs) Peers() []LogReport { return l.Reports[1:] }

// Responded reports whether the server with this ID has responded.
func (l Logs) Responded(id string) bool {
	return slices.ContainsFunc(l.Reports, func(r LogReport) bool { return r.ID == id })
}

// Missing returns the voters about whose logs nothing is known.
func (l Logs) Missing() []string {
	return slices.DeleteFunc(slices.Clone(l.Voters), l.accountsFor)
}

// accountsFor reports whether the server with this name has responded, or is known to have no log.
func (l Logs) accountsFor(name string) bool {
	return slices.ContainsFunc(l.Reports, func(r LogReport) bool { return r.Name == name || slices.Contains(r.Empty, name) })
}

// HasQuorum reports whether enough servers have responded for an election.
func (l Logs) HasQuorum() bool { return len(l.Reports) >= quorum.Size(len(l.Voters)) }

// Forked reports whether the server with this ID has committed another history.
func (l Logs) Forked(id string) bool {
	return slices.ContainsFunc(l.Reports, func(r LogReport) bool { return r.ID == id && r.Forked })
}

// Term is the highest term that any of the servers has seen.
func (l Logs) Term() uint64 {
	return slices.MaxFunc(l.Reports, func(a, b LogReport) int { return cmp.Compare(a.Term, b.Term) }).Term
}

// Newest returns the newest log of this server's history. Of equal ones, it returns this server's.
func (l Logs) Newest() LogReport {
	newest := l.Reports[0]
	for _, r := range l.Reports {
		r.CanLead = r.CanLead || slices.Contains(l.Voters, r.Name) // a non-voter counts only for committed entries
		if r.Outranks(newest.Last) {
			newest = r
		}
	}
	return newest
}

// Outranks reports whether a candidate with that last entry must yield to the server. A server that cannot lead
// holds up an election only for committed entries.
func (r LogReport) Outranks(candidate LogPosition) bool {
	return !r.Forked && r.Last.compare(candidate) > 0 && (r.CanLead || r.Committed.Index > candidate.Index)
}

// Overruled reports whether a quorum follows a leader that has committed another history than this server's.
// That cannot be true of a majority at once.
func (l Logs) Overruled() bool {
	return slices.ContainsFunc(l.Reports, func(leader LogReport) bool {
		followers := l.names(func(r LogReport) bool { return r.Leader == leader.ID && r.ID != l.Reports[0].ID })
		return leader.Forked && leader.Committed.Term == leader.Term && len(followers) >= quorum.Size(len(l.Voters))
	})
}

// PeersFollow reports whether a quorum of the voters follows the leader without this server.
func (l Logs) PeersFollow(leader Leader) bool {
	return l.isQuorum(l.names(func(r LogReport) bool {
		return r.ID != l.Reports[0].ID && r.Leader == leader.ID && r.Term == leader.Term
	}))
}

func (l Logs) names(match func(LogReport) bool) (names []string) {
	for _, r := range l.Reports {
		if match(r) {
			names = append(names, r.Name)
		}
	}
	slices.Sort(names)
	return names
}

// isQuorum reports whether the servers with these names include a quorum of the voters.
func (l Logs) isQuorum(names []string) bool {
	count := 0
	for _, voter := range l.Voters {
		if slices.Contains(names, voter) {
			count++
		}
	}
	return count >= quorum.Size(len(l.Voters))
}

// behindAhead returns the names of the servers that lack the committed entry of Ahead, if that is all of this history
// that respond, and they are a quorum. A quorum has stored that entry, so one of them is old. Otherwise it returns nil.
func (l Logs) behindAhead() []string {
	if l.Forked(l.Ahead.ID) {
		return nil
	}
	behind := l.names(func(r LogReport) bool { return !r.Forked && l.Ahead.HasCommittedBeyond(r.Last) })
	all := l.names(func(r LogReport) bool { return !r.Forked })
	if len(behind) < len(all) || !l.isQuorum(behind) {
		return nil
	}
	return behind
}

// awaited returns the servers that may have a log that an election needs. Ahead may have joined after this log's end.
func (l Logs) awaited() []string {
	names := l.Missing()
	if l.behindAhead() != nil && !l.accountsFor(l.Ahead.Name) && !slices.Contains(names, l.Ahead.Name) {
		names = append(names, l.Ahead.Name)
	}
	return names
}

// AheadIsLost reports whether no server has the committed entry of Ahead any more.
func (l Logs) AheadIsLost() bool { return l.behindAhead() != nil && len(l.awaited()) == 0 }
