package cluster

import (
	"context"
	"errors"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/api/wire"
)

// minVoters is how many voters stay at least when the leader removes dead ones by
// itself.
const minVoters = 3

// absences says since when each other member has not answered this server. Every server
// keeps it, by its own clock and from its own start. So a new leader knows it already,
// and a server that has just started does not take anybody for dead.
type absences struct {
	since map[raft.ServerID]time.Time
	last  time.Time // when it was last looked
}

// removeDeadLoop removes dead members while this server leads: those whose removal
// failed halfway, servers that never finished joining, and servers that have been dead
// for long. The cluster does not come nearer to losing its majority by that: the
// removed voter was dead already, and a smaller cluster needs fewer votes.
func (m *members) removeDeadLoop() {
	n := m.node
	every := 10 * time.Second
	for _, grace := range []time.Duration{n.cfg.DeadJoinerGrace, n.cfg.DeadServerGrace} {
		if grace > 0 {
			every = min(every, grace/4)
		}
	}
	a := &absences{since: make(map[raft.ServerID]time.Time), last: time.Now()}
	for n.ctx.Err() == nil {
		n.pause(nil, every)
		if time.Since(a.last) > 2*every+n.timing.Round {
			clear(a.since) // this process stood still, and may have missed answers
		}
		a.last = time.Now()
		m.lookForAbsent(a)
		if _, leading := n.Leadership(); leading {
			m.removeOneAbsent(a)
		}
	}
}

// lookForAbsent asks all other members whether they are there.
func (m *members) lookForAbsent(a *absences) {
	n := m.node
	ctx, cancel := context.WithTimeout(n.ctx, n.timing.Round)
	defer cancel()
	others := n.others(n.servers())
	missing := make(map[raft.ServerID]bool, len(others))
	for _, s := range others {
		missing[s.ID] = true
	}
	err := askAll(ctx, &n.tasks, others, n.askStatus, func(s raft.Server, _ *wire.ServerStatus, err error) bool {
		missing[s.ID] = err != nil
		return false
	})
	if err != nil && !errors.Is(err, context.DeadlineExceeded) {
		return // this server is stopping
	}
	for id := range a.since {
		if !missing[id] {
			delete(a.since, id)
		}
	}
	for id, gone := range missing {
		if _, known := a.since[id]; gone && !known {
			a.since[id] = a.last
		}
	}
}

// removeOneAbsent removes one server at most. The next removal must be judged by the
// members that are left then.
func (m *members) removeOneAbsent(a *absences) {
	n := m.node
	servers := n.servers()
	for _, s := range servers {
		since, absent := a.since[s.ID]
		grace, why := n.cfg.DeadServerGrace, "it has been dead for longer than --dead-server-grace"
		if s.Suffrage != raft.Voter {
			grace, why = n.cfg.DeadJoinerGrace, "it never finished joining, and has been dead for longer than --dead-joiner-grace"
		}
		begun := IsRetired(n.store.View(), string(s.ID))
		switch {
		case begun && string(s.ID) == n.cfg.ID:
			if err := n.Transfer(n.ctx, ""); err != nil {
				n.logger.Warn("cannot transfer leadership before removal", "error", err)
			}
			return
		case begun:
			why = "its removal was already started"
		case !absent || grace <= 0 || time.Since(since) < grace || n.detector.heardByAnyone(s.ID):
			continue
		case s.Suffrage == raft.Voter && len(voters(servers)) <= minVoters:
			continue
		}
		if _, err := n.RemoveServer(n.ctx, string(s.ID)); err != nil {
			n.logger.Warn("cannot remove a server", "server", string(s.ID), "reason", why, "error", err)
			continue
		}
		n.logger.Warn("server removed automatically", "server", string(s.ID), "address", string(s.Address), "reason", why)
		return
	}
}

// heardByAnyone reports whether this server or another one hears the server now.
func (d *detector) heardByAnyone(id raft.ServerID) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	if p := d.peers[id]; p != nil && p.state == peerUp {
		return true
	}
	for _, p := range d.peers {
		if p.report == nil || time.Since(p.reported) > d.node.timing.Silence {
			continue
		}
		for _, view := range p.report.Peers {
			if view.ID == string(id) && view.Heard {
				return true
			}
		}
	}
	return false
}
