package survey

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/backup"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/pending"
)

// Result is the view of the best-informed server, corrected by those of the others.
type Result struct {
	wire.ClusterStatus
	// Servers has one entry for each of Members, in the same order.
	Servers []Server `json:"servers"`
	// Warnings name servers that respond but are not members.
	Warnings []string `json:"warnings,omitempty"`
	// Nodes is left to callers that want it; see Cluster.Nodes.
	Nodes *Nodes `json:"nodes,omitempty"`
	// Pending is too; see Cluster.Pending.
	Pending []pending.Task `json:"pending,omitempty"`
	// So is Backups; see Cluster.Backups.
	Backups *backup.Report `json:"backups,omitempty"`
}

// Server is what one member told this client.
type Server struct {
	Name string `json:"name"`
	URL  string `json:"url"`
	// Error is why there is no view of this server; the fields below are empty then.
	Error  string `json:"error,omitempty"`
	Leader string `json:"leader,omitempty"`
	Term   uint64 `json:"term,omitempty"`
	// Reaches says, for each other member, whether a request to it got a response.
	Reaches map[string]bool `json:"reaches,omitempty"`

	alive     bool // it responds to this client or to any server
	repairing bool // it has refused this client because its data is corrupt
}

// reached reports whether the member responded to the server that describes it.
func reached(m wire.Member) bool { return m.Healthy || m.MaxLevel > 0 || m.LastIndex > 0 }

// self is what a server says about itself.
func self(s *wire.ClusterStatus) wire.Member {
	for _, m := range s.Members {
		if m.Name == s.Server && reached(m) {
			return m
		}
	}
	return wire.Member{Name: s.Server, Detail: s.Message}
}

// rank orders views: knowing a leader counts most, then the term, then the members reached.
func rank(s *wire.ClusterStatus) []uint64 {
	r := []uint64{uint64(min(len(s.Leader), 1)), s.Term, 0}
	for _, m := range s.Members {
		if reached(m) {
			r[2]++
		}
	}
	return r
}

// compareViews is positive if a is better informed than b. Without a leader, the newest log has the current members.
func compareViews(a, b *view) int {
	byRank := slices.Compare(rank(a.status), rank(b.status))
	if a.status.Leader != "" || b.status.Leader != "" {
		return byRank
	}
	return cmp.Or(compareLogs(self(a.status), self(b.status)), byRank)
}

// merge needs at least one view with a status; if pinned, the first.
func merge(views []*view, pinned bool) *Result {
	answers := slices.DeleteFunc(slices.Clone(views), func(v *view) bool { return v.status == nil })
	best := slices.MaxFunc(answers, compareViews).status
	r := &Result{ClusterStatus: *best, Servers: []Server{}}
	if pinned {
		r.ClusterStatus = *views[0].status
	}
	r.Members = slices.Clone(r.Members)
	for i := range r.Members {
		r.Servers = append(r.Servers, describe(&r.Members[i], views))
	}
	for i := range r.Members {
		r.explain(&r.Members[i], r.Servers[i])
	}
	for _, v := range answers {
		if own := self(v.status); len(r.Members) > 0 && !slices.ContainsFunc(r.Members, func(m wire.Member) bool { return m.ID == own.ID }) {
			r.Warnings = append(r.Warnings, strings.TrimSuffix(fmt.Sprintf("%s (%s) responds but is not a member: %s", own.Name, v.url, own.Detail), ": "))
		}
	}
	switch {
	case r.Leader != "" || len(r.Members) == 0:
	case best.Leader != "":
		r.Message = fmt.Sprintf("%s is partitioned from the leader; %s leads in term %d. Repair the network between the servers", r.Server, best.Leader, best.Term)
	case pinned:
		r.Message = merge(views, false).Message
	default:
		r.Message = r.advice(views)
	}
	return r
}

// describe finds a member's own view, and completes m with it.
func describe(m *wire.Member, views []*view) Server {
	s := Server{Name: m.Name, URL: "https://" + m.Address, Error: "another server responds at this address"}
	var own *view
	for _, v := range views {
		if v.status == nil {
			if v.url == s.URL {
				s.Error, s.alive = v.err.Error(), s.alive || v.alive
				s.repairing = wire.CauseOf(v.err) == wire.CauseRepairing
			}
			continue
		}
		for _, seen := range v.status.Members {
			if seen.ID == m.ID && reached(seen) {
				s.alive, m.Version = true, cmp.Or(m.Version, seen.Version)
				if !reached(*m) {
					m.LastIndex, m.AppliedIndex, m.MaxLevel = seen.LastIndex, seen.AppliedIndex, seen.MaxLevel
					m.LastTerm, m.Epoch = seen.LastTerm, seen.Epoch
				}
			}
		}
		// Its own address is better than a virtual IP, which can move.
		if self(v.status).ID == m.ID && (own == nil || v.url == s.URL) {
			own = v
		}
	}
	if own == nil {
		return s
	}
	s.URL, s.Error, s.Leader, s.Term = own.url, "", own.status.Leader, own.status.Term
	s.repairing = false
	s.Reaches = map[string]bool{}
	for _, peer := range own.status.Members {
		if peer.ID != m.ID {
			s.Reaches[peer.Name] = reached(peer)
		} else if !peer.Healthy {
			m.Healthy, m.Detail, m.Cause = false, peer.Detail, peer.Cause
		}
	}
	return s
}

// explain marks a running member that has no link to the leader.
func (r *Result) explain(m *wire.Member, s Server) {
	if _, broken := r.Link(m.Name, r.Leader); broken && s.alive {
		m.Healthy, m.Detail = false, strings.TrimSuffix("running, but partitioned from the leader; "+m.Detail, "; ")
	}
}

// Link reports whether one of two members says that it reaches the other, and whether one
// says that it does not. Both are false if neither could be asked.
func (r *Result) Link(a, b string) (works, broken bool) {
	for _, s := range r.Servers {
		for peer, ok := range s.Reaches {
			if s.Name == a && peer == b || s.Name == b && peer == a {
				works, broken = works || ok, broken || !ok
			}
		}
	}
	return works, broken
}
