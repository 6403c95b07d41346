package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"slices"
	"strings"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/api/wire"
)

// A server that comes back at another address tells the leader, which writes the new
// address into the configuration. But if most servers have moved, there is no leader:
// each looks for the others at their old addresses and finds nobody. Then an
// administrator tells one server some of the new addresses (Meet). That server asks who
// answers there, and tells all of them where the others are. They use these addresses
// until there is a leader that writes them into the configuration.

// whereabouts are the addresses of members that have moved, until the configuration has
// them. They are kept in memory only: with a leader, that takes a second. It is safe
// for concurrent use.
type whereabouts struct {
	node  *Node
	mu    sync.Mutex
	moved map[raft.ServerID]move
}

// move counts only as long as the configuration still has the server at the address
// from.
type move struct{ from, to raft.ServerAddress }

// put notes where members are now. It reports whether anything was new.
func (w *whereabouts) put(members []raft.Server, found []wire.Server) (news bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	old := maps.Clone(w.moved)
	for _, m := range members {
		for _, s := range found {
			if s.ID != string(m.ID) {
				continue
			}
			if s.Address == string(m.Address) {
				delete(w.moved, m.ID)
				continue
			}
			if w.moved == nil {
				w.moved = make(map[raft.ServerID]move)
			}
			w.moved[m.ID] = move{m.Address, raft.ServerAddress(s.Address)}
		}
	}
	return !maps.Equal(old, w.moved)
}

// of is the address at which the member is reached. It is looked up by the member's ID,
// because another member may have its old address by now.
func (w *whereabouts) of(s raft.Server) raft.ServerAddress {
	w.mu.Lock()
	defer w.mu.Unlock()
	if m, ok := w.moved[s.ID]; ok && m.from == s.Address {
		return m.to
	}
	return s.Address
}

// Addresses are where the members are reached, this server's own included: those
// of the configuration unless Meet has found others. unfit are those of members that
// say that they cannot serve clients, or that have not responded for some seconds.
func (n *Node) Addresses() (all, unfit []string) {
	sick := map[string]bool{}
	for _, s := range n.Unfit() {
		sick[s.ID] = true
	}
	for _, s := range n.servers() {
		address := string(n.where.of(s))
		all = append(all, address)
		if sick[string(s.ID)] || n.detector.gone(s.ID) {
			unfit = append(unfit, address)
		}
	}
	return all, unfit
}

// Meet asks the servers at the addresses who they are. Then it tells this server and
// all of them where the others are. It needs no leader. The answer says for each
// address what was found there; its Message says who is still missing.
func (n *Node) Meet(ctx context.Context, addresses []string) *wire.MeetResponse {
	members := n.servers()
	answer := &wire.MeetResponse{}
	found := []wire.Server{{ID: n.cfg.ID, Name: n.cfg.Name, Address: n.cfg.Address}}
	for _, address := range addresses {
		met := n.where.meetOne(ctx, members, address)
		answer.Met = append(answer.Met, met)
		if met.Error == "" && met.ID != n.cfg.ID {
			found = append(found, wire.Server{ID: met.ID, Name: met.Name, Address: met.Address})
		}
	}
	n.where.learn(found)
	for i := range answer.Met {
		if m := &answer.Met[i]; m.Error == "" && m.ID != n.cfg.ID {
			if _, err := n.where.introduce(ctx, m.Address, found); err != nil {
				m.Error = fmt.Sprintf("it responded, but sending it the peer addresses failed: %v", err)
			}
		}
	}
	answer.Message = n.where.missing(ctx, members)
	return answer
}

// meetOne asks the server at the address who it is.
func (w *whereabouts) meetOne(ctx context.Context, members []raft.Server, address string) wire.Met {
	n := w.node
	met := wire.Met{Asked: address}
	if _, _, err := net.SplitHostPort(address); err != nil {
		met.Error = fmt.Sprintf("%q is not HOST:PORT", address)
		return met
	}
	reply, err := w.introduce(ctx, address, []wire.Server{{ID: n.cfg.ID, Name: n.cfg.Name, Address: n.cfg.Address}})
	if err != nil {
		met.Error = fmt.Sprintf("no server of this cluster responds there: %v", err)
		return met
	}
	self := reply.Servers[0]
	met.ID, met.Name, met.Address = self.ID, self.Name, self.Address
	i := slices.IndexFunc(members, func(s raft.Server) bool { return string(s.ID) == self.ID })
	if i < 0 {
		met.Error = fmt.Sprintf("server %s (%s) is not a member: start it with --join and an empty data directory", self.Name, self.ID)
		return met
	}
	met.Before = string(members[i].Address)
	return met
}

// introduce tells the server at an address where others are. The first server in its
// answer is itself.
func (w *whereabouts) introduce(ctx context.Context, address string, found []wire.Server) (*wire.ServerList, error) {
	ctx, cancel := context.WithTimeout(ctx, w.node.timing.Transport)
	defer cancel()
	body, err := json.Marshal(wire.ServerList{Servers: found})
	if err != nil {
		return nil, err
	}
	return call(ctx, w.node, raft.ServerAddress(address), wire.LinkMeet, body, func(data []byte) (*wire.ServerList, error) {
		list, err := decodeServerList(data)
		if err == nil && len(list.Servers) == 0 {
			err = errors.New("it did not report its server ID")
		}
		return list, err
	})
}

func decodeServerList(data []byte) (*wire.ServerList, error) {
	var list wire.ServerList
	if err := json.Unmarshal(data, &list); err != nil {
		return nil, fmt.Errorf("server list: %w", err)
	}
	return &list, nil
}

// learn notes where members are, and makes the failure detector look at once.
func (w *whereabouts) learn(found []wire.Server) {
	n := w.node
	if w.put(n.servers(), found) {
		for _, s := range found {
			n.logger.Info("member found at a new address", "server", s.ID, "address", s.Address)
		}
		n.detector.look()
	}
}

// missing names the voters that do not answer at their known addresses.
func (w *whereabouts) missing(ctx context.Context, members []raft.Server) string {
	n := w.node
	ctx, cancel := context.WithTimeout(ctx, n.timing.Transport)
	defer cancel()
	all := voters(members)
	silent := map[string]bool{}
	for _, s := range n.others(all) {
		silent[fmt.Sprintf("%s (%s)", ServerName(string(s.ID)), w.of(s))] = true
	}
	err := askAll(ctx, &n.tasks, n.others(all), n.askStatus, func(s raft.Server, _ *wire.ServerStatus, err error) bool {
		if err == nil {
			delete(silent, fmt.Sprintf("%s (%s)", ServerName(string(s.ID)), w.of(s)))
		}
		return false
	})
	if err != nil && !errors.Is(err, context.DeadlineExceeded) {
		n.logger.Debug("discover members", "error", err)
	}
	answering := len(all) - len(silent)
	message := fmt.Sprintf("%d of %d voters respond", answering, len(all))
	if len(silent) > 0 {
		message += "; not found: " + strings.Join(slices.Sorted(maps.Keys(silent)), ", ")
	}
	if need := majority(len(all)); answering < need {
		message += fmt.Sprintf("; %d more needed to elect a leader: name their addresses too", need-answering)
	}
	return message
}
