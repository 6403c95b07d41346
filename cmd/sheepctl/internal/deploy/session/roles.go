package session

import (
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/clusterfile"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
)

// ChooseServers keeps the server role for as many machines as bring the cluster to three servers,
// and for none if they are too few: two servers stop when either one fails. members is the number
// of servers that the cluster has. It returns the machines that stay without a server.
func ChooseServers(hosts []*machine.Host, members int) (workers []*machine.Host) {
	var candidates []*machine.Host
	listed := 1 // the first is a server, or creates the cluster
	for _, h := range hosts[1:] {
		if h.Services[layout.Server].Member() {
			listed++
		} else if h.AnyRole {
			candidates = append(candidates, h)
		}
	}
	workers = candidates
	if lacking := clusterfile.DefaultServers - max(members, listed); lacking > 0 && lacking <= len(candidates) {
		workers = candidates[lacking:]
	}
	for _, h := range workers {
		delete(h.Wanted, layout.Server)
	}
	return workers
}

// KeepJoinedRoles lists each machine for the roles that it has. One without any stays listed for both.
func KeepJoinedRoles(hosts []*machine.Host) {
	for _, h := range hosts {
		server, agent := h.Services[layout.Server].Member(), h.Services[layout.Agent].Member()
		switch {
		case h.AnyRole && server && !agent:
			delete(h.Wanted, layout.Agent)
		case h.AnyRole && agent && !server:
			delete(h.Wanted, layout.Server)
		}
	}
}

const StaysDedicated = "stays a server without pods; to change that, list it in both --servers and --workers"
