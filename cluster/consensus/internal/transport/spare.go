package transport

import (
	"net"

	"github.com/hashicorp/raft"
)

// sparesPerPeer covers a new leader's vote request and heartbeats, and its entries.
const sparesPerPeer = 2

// HoldSpares opens connections to a peer that Raft's next dials take, so that an election waits for no
// handshake. It returns when the peer stops responding to pings, or the server stops, and closes those
// that are left: none outlives a restart or a partition. It needs SetRouting.
//
// Spares are not replaced. One that was taken stays in Raft's pool, and without one Raft dials.
func (t *Transport) HoldSpares(peer raft.Server) {
	l := t.layer
	ready := make(chan net.Conn, sparesPerPeer)
	if _, held := l.spares.LoadOrStore(string(peer.ID), ready); held {
		return
	}
	defer func() {
		for conn := l.takeSpare(string(peer.ID)); conn != nil; conn = l.takeSpare(string(peer.ID)) {
			_ = conn.Close() // it was never used
		}
		l.spares.Delete(string(peer.ID))
	}()
	peers := l.routing.Load().Peers
	failures := peers().Peer(peer.ID).Failures
	for range sparesPerPeer {
		conn, err := l.dialMember(string(peer.ID), peer.Address, t.timeout)
		if err != nil {
			break // Raft reports it if its own dial fails
		}
		ready <- conn
	}
	for view := peers(); view.Responds(peer.ID) && view.Peer(peer.ID).Failures == failures; view = peers() {
		select {
		case <-view.Changed:
		case <-l.host.Load().Context.Done():
			return
		}
	}
}

// HoldsSpares reports whether HoldSpares is running for a peer.
func (t *Transport) HoldsSpares(id raft.ServerID) bool {
	_, held := t.layer.spares.Load(string(id))
	return held
}

// takeSpare returns a spare connection to a member, or nil.
func (l *streamLayer) takeSpare(id string) net.Conn {
	if ready, ok := l.spares.Load(id); ok {
		select {
		case conn := <-ready.(chan net.Conn):
			return conn
		default:
		}
	}
	return nil
}
