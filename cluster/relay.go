package cluster

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"sync"
	"time"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/api/wire"
)

// With five voters, the only server that reaches a majority may have an outdated log.
// Raft cannot elect it, and those with newer logs cannot collect the votes (the
// constrained election of the Omni-Paxos paper). So a server without a majority sends its
// Raft traffic through a neighbour that has one. If it wins, it updates the neighbour's
// log, and steering transfers leadership there. To Raft a relay is one more router: its
// rules, and so its safety, are untouched.

// dialRelay opens a Raft connection to a member through another one.
func (n *Node) dialRelay(via, to string, timeout time.Duration) (net.Conn, error) {
	relay, ok := memberOf(n.servers(), via)
	if !ok {
		return nil, fmt.Errorf("relay %s: %w", via, ErrUnknownServer)
	}
	ctx, cancel := context.WithTimeout(n.ctx, timeout)
	defer cancel()
	address := string(n.where.of(relay))
	conn, err := n.cfg.DialLink(ctx, address)
	if err != nil {
		return nil, fmt.Errorf("relay %s: %w", via, err)
	}
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })() // ends the wait for the response
	// Raft's client speaks first, so nothing is buffered behind the response.
	if _, err := upgradeTo(conn, address+wire.LinkRelay+"?to="+url.QueryEscape(to), wire.RelayProtocol); err != nil {
		return nil, errors.Join(fmt.Errorf("relay %s: %w", via, err), conn.Close())
	}
	return conn, nil
}

// relay connects a peer to the Raft of another member, and to nothing else.
func (s *linkServer) relay(w http.ResponseWriter, r *http.Request) {
	n := s.node
	t, ok := n.cfg.Transport.(*Transport)
	if !ok || r.Header.Get("Upgrade") != wire.RelayProtocol {
		http.Error(w, "this is for "+wire.RelayProtocol, http.StatusUpgradeRequired)
		return
	}
	to := r.URL.Query().Get("to")
	member, ok := memberOf(n.others(n.servers()), to)
	if !ok || string(member.ID) != to {
		http.Error(w, ErrUnknownServer.Error(), http.StatusNotFound)
		return
	}
	out, err := t.layer.dialMember(to, member.Address, n.timing.Transport)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadGateway)
		return
	}
	out = pacedWrites{t.layer.pace(out, to), out}
	defer out.Close()
	in, _, err := http.NewResponseController(w).Hijack()
	if err != nil {
		http.Error(w, "cannot upgrade: "+err.Error(), http.StatusHTTPVersionNotSupported)
		return
	}
	defer in.Close()
	if err = acceptUpgrade(in, wire.RelayProtocol); err == nil {
		err = splice(in, out)
	}
	n.logger.Debug("a relayed connection ended", "to", to, "reason", err)
}

// pacedWrites paces a relayed connection. Its reads have no timeout: only the sender knows
// whether a response is due.
type pacedWrites struct {
	net.Conn
	direct net.Conn
}

func (c pacedWrites) Read(p []byte) (int, error) { return c.direct.Read(p) }

// splice copies both ways until one side ends, and returns that side's error.
func splice(a, b net.Conn) (first error) {
	var once sync.Once
	var wg sync.WaitGroup
	for _, c := range [][2]net.Conn{{a, b}, {b, a}} {
		wg.Go(func() {
			_, err := io.Copy(c[0], c[1])
			once.Do(func() { first = errors.Join(err, a.Close(), b.Close()) })
		})
	}
	wg.Wait()
	return first
}

// router is what the transport asks the node before it calls a peer.
type router struct {
	relay     func(to raft.ServerID) string
	dialRelay func(via, to string, timeout time.Duration) (net.Conn, error)
	resigned  func() bool
}

// route names a member as memberAt does, followed by "@" and the ID of the relay if there
// is one. Relayed and direct connections therefore have separate pools.
func (t *Transport) route(id raft.ServerID, address raft.ServerAddress) raft.ServerAddress {
	if r := t.layer.router.Load(); r != nil {
		if via := r.relay(id); via != "" {
			return memberAt(id, address) + "@" + raft.ServerAddress(via)
		}
	}
	return memberAt(id, address)
}

func (t *Transport) resigned() bool {
	r := t.layer.router.Load()
	return r != nil && r.resigned()
}

// relayTo is topology.relay, without its cost for a peer that is up.
func (d *detector) relayTo(id raft.ServerID) string {
	if d.incarnationOf(id) != "" {
		return ""
	}
	return d.topology().relay(string(id))
}
