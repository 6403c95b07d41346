package deploy

import "github.com/shepherd-project/shepherd/cmd/internal/layout"

// chooseServers keeps the server role for as many machines as bring the cluster to three servers,
// and for none if they are too few: two servers stop when either one fails. members is the number
// of servers that the cluster has. It returns the machines that stay without a server.
func chooseServers(hosts []*host, members int) (workers []*host) {
	var candidates []*host
	listed := 1 // the first is a server, or creates the cluster
	for _, h := range hosts[1:] {
		if h.services[layout.Server].member() {
			listed++
		} else if h.anyRole {
			candidates = append(candidates, h)
		}
	}
	workers = candidates
	if lacking := defaultServers - max(members, listed); lacking > 0 && lacking <= len(candidates) {
		workers = candidates[lacking:]
	}
	for _, h := range workers {
		delete(h.wanted, layout.Server)
	}
	return workers
}

// keepJoinedRoles lists each machine for the roles that it has. One without any stays listed for both.
func keepJoinedRoles(hosts []*host) {
	for _, h := range hosts {
		server, agent := h.services[layout.Server].member(), h.services[layout.Agent].member()
		switch {
		case h.anyRole && server && !agent:
			delete(h.wanted, layout.Agent)
		case h.anyRole && agent && !server:
			delete(h.wanted, layout.Server)
		}
	}
}

const staysDedicated = "stays a server without pods; to change that, list it in both --servers and --workers"
