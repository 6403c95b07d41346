package up

import (
	"context"
	"fmt"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
)

// keepRoles lets only a cluster file, --servers and --workers put pods on a dedicated server, and does not take a
// list that comes with a VIP for a request to add servers. A server whose agent is still to come, as after an
// interruption, has an empty configuration file for that.
func (u *up) keepRoles(context.Context) error {
	for _, s := range u.Services(machine.Missing) {
		h, server := s.Host, s.Host.Services[layout.Server]
		requested := s.Role == layout.Agent && len(u.Workers) > 0
		switch {
		case u.Discovered && !requested:
			return fmt.Errorf("ssh to %s leads to a machine without its %s: check the address, or use `sheepctl cluster replace`",
				h.Label, s.Role)
		case !h.AnyRole || u.MachinesInFile || s.Existed() || s.Config == layout.Header:
		case s.Role == layout.Agent && server.Member():
			h.Say(session.StaysDedicated)
			delete(h.Wanted, s.Role)
		case s.Role == layout.Server && u.Overrides[machine.VIPKey] != nil && len(machine.HostsOf(u.Services((*machine.Service).Member))) == len(u.Hosts):
			h.AnyRole = false
			delete(h.Wanted, s.Role)
		}
	}
	return nil
}
