package deploy

import (
	"fmt"
	"slices"
	"strings"

	corev1 "k8s.io/api/core/v1"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

// checkUpgradable refuses a service that needs `cluster up` first.
func checkUpgradable(s *service, leftBehind bool) error {
	switch h := s.host; {
	case !s.member():
		return fmt.Errorf("%s has no %s in %s: leave it out, or add it with `sheepctl cluster up`", h.label, s.role, s.settings.DataDir())
	case s.onTrial:
		return fmt.Errorf("%s: a change of settings was interrupted: finish it with `sheepctl cluster up` first", h.label)
	case s.running == "" && leftBehind:
		return fmt.Errorf("the cluster went on without server %s: list %s only in --workers, or run `sheepctl cluster up`", s.name(), h.label)
	}
	return nil
}

// planKeptSettings names the settings that stay, although the user may expect them to change. guessed says
// that the installed release has stored an advertise that the user did not give.
func planKeptSettings(s *service, installed string) (p plan, guessed bool) {
	if s.role == layout.Server && older(installed, followsAddress) {
		guessed = hasStoredGuess(s)
		if old := s.settings.Get("advertise"); old != "" && !guessed {
			p.sayOf(s.host.label, "note: keeps advertise: %s. Without that line in %s, the server follows its machine's address", old, s.role.Config())
		}
	}
	if keys := s.settings.Ignored(s.host.wanted[s.role]); len(keys) > 0 {
		p.sayOf(s.host.label, "warning: an upgrade changes no settings; %s differs in %v, which `sheepctl cluster up -f` applies", s.role.Config(), keys)
	}
	return p, guessed
}

// hasStoredGuess recognizes the advertise that releases up to v0.5.0 have left on the first server.
func hasStoredGuess(s *service) bool {
	guess := layout.Settings{"advertise": {s.host.address}}.YAML()
	declared := s.host.wanted[s.role]["advertise"] != nil || slices.Contains(s.recordedKeys(), "advertise")
	return strings.Contains(s.config, "\n"+guess) && s.settings["join"] == nil && !declared
}

// checkServersListed needs every server, because agents must not become newer than any of them.
func checkServersListed(hosts fleet, members []wire.Member) error {
	for _, m := range members {
		if !slices.ContainsFunc(hosts.members(layout.Server), func(s *service) bool { return s.joined.ID == m.ID }) {
			return fmt.Errorf("server %s (%s) is not listed: an upgrade needs all servers", m.Name, m.Address)
		}
	}
	return nil
}

// releasesVIPs reports whether the node's agent gives up its VIPs when it restarts.
func releasesVIPs(node corev1.Node) bool {
	return strings.HasPrefix(node.Status.NodeInfo.ContainerRuntimeVersion, "shepherd://0.5.")
}

// planNodeUpgrades names the nodes that stay behind. vips has the Services whose VIPs each node will give up.
func planNodeUpgrades(hosts fleet, nodes []corev1.Node, vips map[string][]string) (p plan) {
	for _, node := range nodes {
		if !hosts.hasAgent(node.Name) {
			p.say("warning: node %s is not listed, and stays at %s", node.Name, node.Status.NodeInfo.KubeletVersion)
		}
		about(vips[node.Name], p.outage, "an agent of v0.5.0 hands its VIPs over when it restarts, which cuts long connections to %s")
	}
	return p
}

// planUpgrade lists the restarts. The machines have their new programs by now.
func planUpgrade(pending []*service, status wire.ClusterStatus, servers int, backupFile string) (p plan) {
	for _, s := range pending {
		p.sayOf(s.host.label, "will upgrade %s to %s", titleOf(s, status), s.host.version)
		if s.guessed && !older(s.host.version, followsAddress) {
			p.sayOf(s.host.label, "will remove advertise, which `cluster up` has guessed; the server keeps %s while the machine has it", s.host.address)
		}
	}
	if servers < defaultServers {
		p.outage("with %d server(s), the API is unavailable while one restarts", servers)
	}
	p.say("will save a backup in %s", backupFile)
	return p
}

// titleOf names a service by its part in the cluster.
func titleOf(s *service, status wire.ClusterStatus) string {
	if s.running == "" {
		return fmt.Sprintf("stopped %s %s", s.role, s.name())
	}
	parts := map[int]string{turnUnhealthy: "server", turnFollower: "follower", turnLeader: "leader", turnAgent: "agent"}
	return parts[turnOf(s, status)] + " " + s.name()
}
