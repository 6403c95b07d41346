package upgrade

import (
	"fmt"
	"slices"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/clusterfile"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/dialogue"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/restart"
)

// checkUpgradable refuses a service that needs `cluster up` first.
func checkUpgradable(s *machine.Service, leftBehind bool) error {
	switch h := s.Host; {
	case !s.Member():
		return fmt.Errorf("%s has no %s in %s: leave it out, or add it with `sheepctl cluster up`", h.Label, s.Role, s.Settings.DataDir())
	case s.OnTrial:
		return fmt.Errorf("%s: a change of settings was interrupted: finish it with `sheepctl cluster up` first", h.Label)
	case s.Running == "" && leftBehind:
		return fmt.Errorf("the cluster went on without server %s: list %s only in --workers, or run `sheepctl cluster up`", s.Name(), h.Label)
	}
	return nil
}

// planKeptSettings names the settings that stay, although the user may expect them to change.
func planKeptSettings(s *machine.Service) (p dialogue.Plan) {
	if keys := s.Settings.Ignored(s.Host.Wanted[s.Role]); len(keys) > 0 {
		p.SayOf(s.Host.Label, "warning: an upgrade changes no settings; %s differs in %v, which `sheepctl cluster up -f` applies", s.Role.Config(), keys)
	}
	return p
}

// checkServersListed needs every server, because agents must not become newer than any of them.
func checkServersListed(hosts machine.Fleet, members []wire.Member) error {
	for _, m := range members {
		if !slices.ContainsFunc(hosts.Members(layout.Server), func(s *machine.Service) bool { return s.Joined.ID == m.ID }) {
			return fmt.Errorf("server %s (%s) is not listed: an upgrade needs all servers", m.Name, m.Address)
		}
	}
	return nil
}

// planNodeUpgrades names the nodes that stay behind.
func planNodeUpgrades(hosts machine.Fleet, nodes []corev1.Node) (p dialogue.Plan) {
	for _, node := range nodes {
		if !hosts.HasAgent(node.Name) {
			p.Say("warning: node %s is not listed, and stays at %s", node.Name, node.Status.NodeInfo.KubeletVersion)
		}
	}
	return p
}

// planUpgrade lists the restarts. The machines have their new programs by now.
func planUpgrade(pending []*machine.Service, status wire.ClusterStatus, servers int, backupFile string) (p dialogue.Plan) {
	for _, s := range pending {
		p.SayOf(s.Host.Label, "will upgrade %s to %s", titleOf(s, status), s.Host.Version)
	}
	if servers < clusterfile.DefaultServers {
		p.Outage("with %d server(s), the API is unavailable while one restarts", servers)
	}
	p.Say("will save a backup in %s", backupFile)
	return p
}

// titleOf names a service by its part in the cluster.
func titleOf(s *machine.Service, status wire.ClusterStatus) string {
	if s.Running == "" {
		return fmt.Sprintf("stopped %s %s", s.Role, s.Name())
	}
	parts := map[int]string{restart.TurnUnhealthy: "server", restart.TurnFollower: "follower", restart.TurnLeader: "leader", restart.TurnAgent: "agent"}
	return parts[restart.TurnOf(s, status)] + " " + s.Name()
}
