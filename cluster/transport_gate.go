package cluster

import (
	"errors"
	"time"

	"github.com/hashicorp/raft"
)

// errHeld is returned for entries that were held back until they were of no use any
// more.
var errHeld = errors.New("replication to an unreachable server is paused")

// appendGate holds back entries for a peer that is down. Without it, Raft waits longer
// after each failure, up to 10 s, and goes on waiting after the peer has come back.
// Entries that are held back are sent as soon as the peer is back.
type appendGate struct {
	down   func(raft.ServerID) (down bool, changed <-chan struct{}) // changed is closed when down may be different
	hangs  func(raft.ServerID) bool                                 // whether its disk hangs: it still answers heartbeats then, but cannot take entries
	leads  func(term uint64) bool
	closed <-chan struct{}
	look   time.Duration // how often to ask leads
	ping   time.Duration // how often pings go out
}

// failing is a peer whose last entries did not arrive.
type failing struct{ reached chan struct{} } // closed when something did

// AppendEntries sends entries or a heartbeat to a peer. Heartbeats are never held back,
// and entries only after a first failure. So a mistake of the failure detector cannot
// cut off a follower that Raft still reaches.
func (t *Transport) AppendEntries(id raft.ServerID, target raft.ServerAddress, req *raft.AppendEntriesRequest, resp *raft.AppendEntriesResponse) error {
	if t.resigned() {
		return errResigned
	}
	heartbeat := isHeartbeat(req)
	if heartbeat {
		t.awaitPings()
	} else if err := t.hold(id, req.Term); err != nil {
		return err
	}
	err := t.sendBatches(id, target, req, resp)
	switch {
	case err == nil && heartbeat && t.diskHangs(id):
	case err == nil:
		t.reached(id)
	case !heartbeat:
		t.failed(id)
	}
	return err
}

// awaitPings delays a heartbeat until pings go out, so that an idle server wakes up once
// for all of them.
func (t *Transport) awaitPings() {
	g := t.gate.Load()
	if g == nil {
		return
	}
	timer := time.NewTimer(heartbeatDelay(time.Now(), g.ping))
	defer timer.Stop()
	select {
	case <-timer.C:
	case <-t.closed:
	}
}

// heartbeatDelay is zero shortly after pings went out. Raft waits for one to two periods of
// pings between two heartbeats, so with that the longest time between them stays the same.
func heartbeatDelay(now time.Time, ping time.Duration) time.Duration {
	left := untilNext(now, ping)
	if left > ping-ping/4 {
		return 0
	}
	return left
}

// isHeartbeat tells heartbeats from entries in the same way as raft.NetworkTransport
// does.
func isHeartbeat(req *raft.AppendEntriesRequest) bool {
	return req.PrevLogEntry == 0 && req.PrevLogTerm == 0 && len(req.Entries) == 0 && req.LeaderCommitIndex == 0
}

func (t *Transport) diskHangs(id raft.ServerID) bool {
	g := t.gate.Load()
	return g != nil && g.hangs(id)
}

func (t *Transport) failed(id raft.ServerID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.failures[id] == nil {
		t.failures[id] = &failing{reached: make(chan struct{})}
	}
}

func (t *Transport) reached(id raft.ServerID) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if f := t.failures[id]; f != nil {
		close(f.reached)
		delete(t.failures, id)
	}
}

// hold waits while the peer is known to be down and this server leads in the term.
func (t *Transport) hold(id raft.ServerID, term uint64) error {
	g := t.gate.Load()
	t.mu.Lock()
	f := t.failures[id]
	t.mu.Unlock()
	if g == nil || f == nil {
		return nil
	}
	for held := false; ; held = true {
		down, changed := g.down(id)
		if !down {
			return nil
		}
		if !g.leads(term) {
			return errHeld
		}
		if !held {
			t.holds.Add(1)
		}
		again := time.NewTimer(g.look)
		select {
		case <-f.reached:
			again.Stop()
			return nil
		case <-changed:
		case <-again.C:
		case <-g.closed:
			again.Stop()
			return errHeld
		case <-t.closed:
			again.Stop()
			return errHeld
		}
		again.Stop()
	}
}
