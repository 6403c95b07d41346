package up

import (
	"context"
	"encoding/json"
	"net/netip"
	"slices"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
)

// A node is stranded if it was off or cut off while all servers were replaced or got other addresses. Its agent
// needs only a new join: its certificate is still good, and a restart keeps its pods.

// storedServersFile is the agent's server list, below its data directory.
const storedServersFile = "/agent/upstream.json"

// reconnectStranded gives the servers' addresses to each running agent that knows none of them.
func (u *up) reconnectStranded(ctx context.Context) error {
	agents := u.Services(func(s *machine.Service) bool { return machine.Listed(s) && s.Role == layout.Agent && s.Member() })
	if len(agents) == 0 || !u.First().Member() {
		return nil
	}
	status, err := u.First().Status(ctx)
	if err != nil {
		return nil // a later step waits for a leader, or says why there is none
	}
	return machine.Each(agents, func(s *machine.Service) error {
		stranded, err := u.isStranded(ctx, s, status.Members)
		if err != nil || !stranded {
			return err
		}
		if u.DryRun {
			s.Host.Say("agent %s knows no live server, and will get their addresses", s.Name())
			return nil
		}
		s.Host.Say("agent %s knows no live server; restarting it with their addresses. Its pods keep running", s.Name())
		return u.rejoinAt(ctx, s, joinAddresses(s.Settings["join"], status.Members))
	})
}

// isStranded does not look at join, because the agent may not have restarted since that was written.
func (u *up) isStranded(ctx context.Context, s *machine.Service, members []wire.Member) (bool, error) {
	text, err := s.Host.Read(ctx, s.DataDir()+storedServersFile)
	if err != nil {
		return false, err
	}
	var stored struct{ Servers []string }
	_ = json.Unmarshal([]byte(text), &stored) // the agent cannot use a missing or damaged list either
	isKnown := func(m wire.Member) bool { return m.Healthy && slices.Contains(stored.Servers, m.Address) }
	return !slices.ContainsFunc(members, isKnown) && u.Ping(ctx, s.Name()) != nil, nil
}

// joinAddresses are those of the members, and the host names that join has had. Such a name may be the only way
// from the node to the servers.
func joinAddresses(old []string, members []wire.Member) (join []string) {
	for _, m := range members {
		join = append(join, m.Address)
	}
	for _, address := range old {
		_, notIP := netip.ParseAddr(address)
		_, notIPAndPort := netip.ParseAddrPort(address)
		if notIP != nil && notIPAndPort != nil && !slices.Contains(join, address) {
			join = append(join, address)
		}
	}
	return join
}

// rejoinAt restarts an agent with another join, unless it is stopped. A change of its settings that is still to
// come keeps that.
func (u *up) rejoinAt(ctx context.Context, s *machine.Service, addresses []string) (err error) {
	join := layout.Settings{"join": addresses}
	if s.Config, err = s.Host.ReadExisting(ctx, s.Role.Config()); err != nil {
		return err
	}
	s.Settings = machine.Merged(s.Settings, join)
	if s.Config, err = layout.Edit([]byte(s.Config), s.Settings); err != nil {
		return err
	}
	if err := s.EditConfig(ctx, func(string) string { return s.Config }); err != nil {
		return err
	}
	for _, c := range u.changes {
		if c.Service != s {
			continue
		}
		c.oldText, c.old, c.next = s.Config, s.Settings, machine.Merged(c.next, join)
		if c.newText, err = layout.Edit([]byte(c.newText), c.next); err != nil {
			return err
		}
	}
	_, err = s.Systemctl(ctx, "try-restart")
	return err
}
