package deploy

import (
	"context"
	"fmt"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

// keepRoles lets only a cluster file, --servers and --workers put pods on a dedicated server, and does not take a
// list that comes with a VIP for a request to add servers. A server whose agent is still to come, as after an
// interruption, has an empty configuration file for that.
func (u *up) keepRoles(context.Context) error {
	for _, s := range u.Services(Missing) {
		h, server := s.Host, s.Host.Services[layout.Server]
		requested := s.Role == layout.Agent && len(u.Workers) > 0
		switch {
		case u.Discovered && !requested:
			return fmt.Errorf("ssh to %s leads to a machine without its %s: check the address, or use `sheepctl cluster replace`",
				h.Label, s.Role)
		case !h.AnyRole || u.MachinesInFile || s.Existed() || s.Config == layout.Header:
		case s.Role == layout.Agent && server.Member():
			h.Say(StaysDedicated)
			delete(h.Wanted, s.Role)
		case s.Role == layout.Server && u.Overrides[VIPKey] != nil && len(HostsOf(u.Services((*Service).Member))) == len(u.Hosts):
			h.AnyRole = false
			delete(h.Wanted, s.Role)
		}
	}
	return nil
}
