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
	for _, s := range u.services(missing) {
		h, server := s.host, s.host.services[layout.Server]
		requested := s.role == layout.Agent && len(u.Workers) > 0
		switch {
		case u.discovered && !requested:
			return fmt.Errorf("ssh to %s leads to a machine without its %s: check the address, or use `sheepctl cluster replace`",
				h.label, s.role)
		case !h.anyRole || u.machinesInFile || s.existed() || s.config == layout.Header:
		case s.role == layout.Agent && server.member():
			h.say(staysDedicated)
			delete(h.wanted, s.role)
		case s.role == layout.Server && u.set[vipKey] != nil && len(hostsOf(u.services((*service).member))) == len(u.hosts):
			h.anyRole = false
			delete(h.wanted, s.role)
		}
	}
	return nil
}
