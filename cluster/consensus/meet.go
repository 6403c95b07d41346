package consensus

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"

	"github.com/hashicorp/raft"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cluster/internal/link"
	"github.com/shepherd-project/shepherd/cluster/internal/quorum"
)

// A server that comes back at another address tells the leader, which writes the new
// address into the configuration. But if most servers have moved, there is no leader:
// each looks for the others at their old addresses and finds nobody. Then an
// administrator tells one server some of the new addresses (Meet). That server asks who
// responds there, and tells all of them where the others are. They use these addresses
// until there is a leader that writes them into the configuration.

// addressOverrides are the addresses of members that have moved, until the configuration has
// them. They are kept in memory only: with a leader, that takes a second. It is safe
// for concurrent use.
type addressOverrides struct {
	mu    sync.Mutex
	moved map[raft.ServerID]move
}

// move counts only as long as the configuration still has the server at the address
// from.
type move struct{ from, to raft.ServerAddress }

// put notes where members are now. It reports whether anything was new.
func (o *addressOverrides) put(members []raft.Server, found []wire.Server) (changed bool) {
	o.mu.Lock()
	defer o.mu.Unlock()
	old := maps.Clone(o.moved)
	for _, m := range members {
		for _, s := range found {
			if s.ID != string(m.ID) {
				continue
			}
			if s.Address == string(m.Address) {
				delete(o.moved, m.ID)
				continue
			}
			if o.moved == nil {
				o.moved = make(map[raft.ServerID]move)
			}
			o.moved[m.ID] = move{m.Address, raft.ServerAddress(s.Address)}
		}
	}
	return !maps.Equal(old, o.moved)
}

// of is the address at which the member is reached. It is looked up by the member's ID,
// because another member may have its old address by now.
func (o *addressOverrides) of(s raft.Server) raft.ServerAddress {
	o.mu.Lock()
	defer o.mu.Unlock()
	if m, ok := o.moved[s.ID]; ok && m.from == s.Address {
		return m.to
	}
	return s.Address
}

// discovery finds members that have moved.
type discovery struct {
	*replica
	peers  *peers
	notify func() // makes the failure detector use the new addresses
}

// Meet asks the servers at the addresses who they are. Then it tells this server and
// all of them where the others are. It needs no leader. The response says for each
// address what was found there; its Message says who is still missing.
func (n *Node) Meet(ctx context.Context, addresses []string) *wire.MeetResponse {
	return n.discovery.meet(ctx, addresses)
}

func (d *discovery) meet(ctx context.Context, addresses []string) *wire.MeetResponse {
	members := d.servers()
	resp := &wire.MeetResponse{}
	found := []wire.Server{{ID: d.cfg.ID, Name: d.cfg.Name, Address: d.cfg.Address}}
	for _, address := range addresses {
		met := d.meetOne(ctx, members, address)
		resp.Met = append(resp.Met, met)
		if met.Error == "" && met.ID != d.cfg.ID {
			found = append(found, wire.Server{ID: met.ID, Name: met.Name, Address: met.Address})
		}
	}
	d.learn(found)
	for i := range resp.Met {
		if m := &resp.Met[i]; m.Error == "" && m.ID != d.cfg.ID {
			if _, err := d.peers.introduce(ctx, m.Address, found); err != nil {
				m.Error = fmt.Sprintf("it responded, but sending it the peer addresses failed: %v", err)
			}
		}
	}
	resp.Message = d.missing(ctx, d.servers()) // a leader may have written new addresses meanwhile
	return resp
}

// meetOne asks the server at the address who it is.
func (d *discovery) meetOne(ctx context.Context, members []raft.Server, address string) wire.Met {
	met := wire.Met{Asked: address}
	if _, _, err := net.SplitHostPort(address); err != nil {
		met.Error = fmt.Sprintf("%q is not HOST:PORT", address)
		return met
	}
	reply, err := d.peers.introduce(ctx, address, []wire.Server{{ID: d.cfg.ID, Name: d.cfg.Name, Address: d.cfg.Address}})
	if err != nil {
		met.Error = fmt.Sprintf("no server of this cluster responds there: %v", err)
		return met
	}
	self := reply.Servers[0]
	met.ID, met.Name, met.Address = self.ID, self.Name, self.Address
	i := slices.IndexFunc(members, func(s raft.Server) bool { return string(s.ID) == self.ID })
	if i < 0 && d.leadership.Load().leader == "" {
		met.Error = fmt.Sprintf("server %s (%s) is not a member as far as %s knows, but may have joined while that was down. Keep its data, "+
			"and run this command with --server https://%s", self.Name, self.ID, d.cfg.Name, address)
		return met
	}
	if i < 0 {
		met.Error = fmt.Sprintf("server %s (%s) is not a member: start it with --join and an empty data directory", self.Name, self.ID)
		return met
	}
	met.Before = string(members[i].Address)
	return met
}

// introduce tells the server at an address where others are. The first server in its
// response is itself.
func (p *peers) introduce(ctx context.Context, address string, found []wire.Server) (*wire.ServerList, error) {
	ctx, cancel := context.WithTimeout(ctx, p.timing.Transport)
	defer cancel()
	body, err := json.Marshal(wire.ServerList{Servers: found})
	if err != nil {
		return nil, err
	}
	return call(ctx, p, raft.ServerAddress(address), wire.LinkMeet, body, func(data []byte) (*wire.ServerList, error) {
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

// learn notes where members are, and makes the failure detector ping them there at once.
func (d *discovery) learn(found []wire.Server) {
	if d.peers.overrides.put(d.servers(), found) {
		for _, s := range found {
			d.logger.Info("member found at a new address", "server", s.ID, "address", s.Address)
		}
		d.notify()
	}
}

// missing names the voters that do not respond at their known addresses.
func (d *discovery) missing(ctx context.Context, members []raft.Server) string {
	ctx, cancel := context.WithTimeout(ctx, d.timing.Transport)
	defer cancel()
	all := quorum.Voters(members)
	silent := map[string]bool{}
	for _, s := range d.others(all) {
		silent[fmt.Sprintf("%s (%s)", ServerName(string(s.ID)), d.peers.address(s))] = true
	}
	err := quorum.AskAll(ctx, &d.tasks, d.others(all), d.peers.askStatus, func(s raft.Server, _ *wire.ServerStatus, err error) bool {
		if err == nil {
			delete(silent, fmt.Sprintf("%s (%s)", ServerName(string(s.ID)), d.peers.address(s)))
		}
		return false
	})
	if err != nil && !errors.Is(err, context.DeadlineExceeded) {
		d.logger.Debug("discover members", "error", err)
	}
	responding := len(all) - len(silent)
	message := fmt.Sprintf("%d of %d voters respond", responding, len(all))
	if len(silent) > 0 {
		message += "; not found: " + strings.Join(slices.Sorted(maps.Keys(silent)), ", ")
	}
	if need := quorum.Size(len(all)); responding < need {
		message += fmt.Sprintf("; %d more needed to elect a leader: name their addresses too", need-responding)
	}
	return message
}

// serveLink learns where other members are and says who this server is.
func (d *discovery) serveLink(w http.ResponseWriter, r *http.Request) {
	list, ok := link.ReadRequest(w, r, wire.MaxSmall, decodeServerList)
	if !ok {
		return
	}
	d.learn(slices.DeleteFunc(list.Servers, func(s wire.Server) bool { return s.ID == d.cfg.ID }))
	d.respondJSON(w, wire.ServerList{Servers: []wire.Server{{ID: d.cfg.ID, Name: d.cfg.Name, Address: d.cfg.Address}}})
}
