package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/api/wire"
)

// serverStatus is this server's own view.
func (n *Node) serverStatus() *wire.ServerStatus {
	l := n.leadership.Load()
	st := &wire.ServerStatus{
		ID:           n.cfg.ID,
		Name:         n.cfg.Name,
		Term:         n.raft.CurrentTerm(),
		Leader:       string(l.leader),
		LastIndex:    n.raft.LastIndex(),
		AppliedIndex: n.raft.AppliedIndex(),
		MaxLevel:     uint64(n.store.MaxLevel()),
		Version:      wire.ThisRelease().String(),
		KnowsTime:    n.KnowsTime(),
		ClockOffset:  int64(n.wallOffset()),
	}
	switch err := n.store.Err(); {
	case err != nil:
		st.Problem = err.Error()
	case n.disk.problem() != nil:
		st.Problem = n.disk.problem().Error()
	case n.trust.doubted() != nil:
		st.Notice = n.trust.doubted().Error()
	case n.draining.Load():
		st.Problem = ErrStopped.Error()
	case l.leader != "": // without one, the status says that instead
		if err := n.CanServe(); err != nil {
			st.Notice = "cannot serve clients: " + err.Error()
		}
	}
	return st
}

// survey is what all members say about themselves, and who leads according to that.
type survey struct {
	servers  []raft.Server
	answers  map[raft.ServerID]*wire.ServerStatus
	problems map[raft.ServerID]string // why others have given no answer
	term     uint64
	leader   raft.ServerID // "" if nobody says that it leads in the latest term
}

// survey asks all members, for at most Timing.Status.
func (n *Node) survey(ctx context.Context) *survey {
	ctx, cancel := context.WithTimeout(ctx, n.timing.Status)
	defer cancel()
	s := &survey{servers: n.servers(), problems: make(map[raft.ServerID]string),
		answers: map[raft.ServerID]*wire.ServerStatus{raft.ServerID(n.cfg.ID): n.serverStatus()}}
	err := askAll(ctx, &n.tasks, n.others(s.servers), n.askStatus, func(who raft.Server, st *wire.ServerStatus, err error) bool {
		if err != nil {
			s.problems[who.ID] = err.Error()
		} else {
			s.answers[who.ID] = st
		}
		return false
	})
	if err != nil && !errors.Is(err, context.DeadlineExceeded) {
		n.logger.Debug("status", "error", err)
	}
	for _, st := range s.answers {
		s.term = max(s.term, st.Term)
	}
	for id, st := range s.answers {
		// Only the leader itself is believed, and only in the latest term.
		if st.Leader == string(id) && st.Term == s.term {
			s.leader = id
		}
	}
	return s
}

// Status asks all members for their state, for at most Timing.Status, and describes the
// cluster. It works without a leader, too.
func (n *Node) Status(ctx context.Context) wire.ClusterStatus {
	seen := n.survey(ctx)
	answers, leader := seen.answers, seen.leader
	status := wire.ClusterStatus{Server: n.cfg.Name, DataDir: n.cfg.DataDir, Term: seen.term, Members: []wire.Member{}}
	for _, s := range seen.servers {
		m := wire.Member{ID: string(s.ID), Name: ServerName(string(s.ID)), Address: string(s.Address), Role: wire.RoleNonvoter}
		if s.Suffrage == raft.Voter {
			m.Role = wire.RoleVoter
		}
		if s.ID == leader {
			m.Role, status.Leader = wire.RoleLeader, m.Name
		}
		describeMember(&m, answers[s.ID], seen.problems[s.ID], leader)
		m.LastContact = n.lastContact(s.ID, answers[s.ID] != nil)
		status.Members = append(status.Members, m)
	}
	slices.SortFunc(status.Members, func(a, b wire.Member) int { return cmp.Compare(a.Name, b.Name) })
	status.Level = uint64(n.store.View().Level())
	status.LevelNote = levelNote(status.Level, status.Members)
	status.Message = n.statusMessage(seen)
	return status
}

// lastContact is how many milliseconds ago this server heard the other one, as
// far as its failure detector knows; nil if never.
func (n *Node) lastContact(id raft.ServerID, now bool) *int64 {
	n.detector.mu.Lock()
	defer n.detector.mu.Unlock()
	age := new(int64)
	if now {
		return age
	}
	p := n.detector.peers[id]
	if p == nil || p.heard.IsZero() {
		return nil
	}
	*age = time.Since(p.heard).Milliseconds()
	return age
}

func describeMember(m *wire.Member, st *wire.ServerStatus, problem string, leader raft.ServerID) {
	if st == nil {
		m.Detail = cmp.Or(problem, "does not respond")
		return
	}
	m.LastIndex, m.AppliedIndex, m.MaxLevel = st.LastIndex, st.AppliedIndex, max(st.MaxLevel, 1)
	m.Version = st.Version
	switch {
	case st.Problem != "":
		m.Detail = st.Problem
	case st.Notice != "":
		m.Detail = st.Notice
	case leader == "":
		m.Detail = "has no leader"
	case st.Leader != string(leader):
		m.Detail = "does not follow the leader"
	default:
		m.Healthy = true
	}
	describeClock(m, st)
}

// voters names the voters that answer and those that do not.
func (s *survey) voters() (heard, silent []string) {
	for _, v := range voters(s.servers) {
		name := fmt.Sprintf("%s (%s)", ServerName(string(v.ID)), v.Address)
		if s.answers[v.ID] != nil {
			heard = append(heard, name)
		} else {
			silent = append(silent, name)
		}
	}
	return heard, silent
}

// statusMessage says why there is no leader, if there is none.
func (n *Node) statusMessage(s *survey) string {
	switch {
	case len(s.servers) == 0:
		return "this server has not joined a cluster yet"
	case s.leader != "":
		return ""
	}
	heard, silent := s.voters()
	all := len(heard) + len(silent)
	need := majority(all)
	if len(heard) >= need {
		return fmt.Sprintf("no leader; %d of %d voters respond, enough to elect one: wait for the election", len(heard), all)
	}
	message := fmt.Sprintf("no leader; %d of %d voters respond: %s; %d more needed to elect one of: %s",
		len(heard), all, strings.Join(heard, ", "), need-len(heard), strings.Join(silent, ", "))
	// This server cannot tell dead peers from its own isolation, so it never advises recovery.
	return message + ". They are down, or this server is partitioned from them: `sheepctl cluster status` queries all servers and says " +
		"what to do. If their addresses have changed, run: sheepctl cluster meet ADDRESS..."
}
