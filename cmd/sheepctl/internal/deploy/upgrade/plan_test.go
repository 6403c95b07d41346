package upgrade

import (
	"cmp"
	"testing"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/deploytest"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
	_ "github.com/shepherd-project/shepherd/scripts/testenv"
)

func TestPlanUpgrade(t *testing.T) {
	const backup, alone = "will save a backup in file", "outage: with 1 server(s), the API is unavailable ..."
	for name, c := range map[string]struct {
		hosts, members, release string
		change                  func(first *machine.Service)
		want                    []string
	}{
		"three servers": {"a:SA b:S c:S", "a* b c-", "v1.0.0", nil, []string{"a: will upgrade leader a to v1.0.0",
			"b: will upgrade follower b ...", "c: will upgrade server c ...", "a: will upgrade agent a ...", backup}},
		"a stopped server": {"a:S", "a-", "v1.0.0", func(s *machine.Service) { s.Running = "" },
			[]string{"a: will upgrade stopped server a ...", alone, backup}},
	} {
		t.Run(name, func(t *testing.T) {
			hosts, status := deploytest.FleetOf(c.hosts), deploytest.StatusOf(c.members)
			for _, h := range hosts {
				h.Version = c.release
			}
			if c.change != nil {
				c.change(hosts.First())
			}
			deploytest.CheckPlan(t, planUpgrade(hosts.Services(machine.Listed), status, len(status.Members), "file"), nil, c.want)
		})
	}
}

func TestUpgradeRefusals(t *testing.T) {
	for name, c := range map[string]struct {
		hosts, members               string
		onTrial, stopped, leftBehind bool
		want                         []string
	}{
		"healthy":                  {hosts: "a:S", members: "a"},
		"stopped":                  {hosts: "a:S", members: "a", stopped: true},
		"blank":                    {hosts: "a:s", want: []string{"error: a has no server in /var/lib/shepherd: ..."}},
		"unconfirmed settings":     {hosts: "a:S", onTrial: true, want: []string{"error: a: a change of settings was interrupted: ..."}},
		"left behind, and stopped": {hosts: "a:S", stopped: true, leftBehind: true, want: []string{"error: the cluster went on without server a: ..."}},
		"left behind, but running": {hosts: "a:S", leftBehind: true},
		"an unlisted server":       {hosts: "a:S b:A", members: "a b", want: []string{"error: server b (b:9876) is not listed: ..."}},
	} {
		t.Run(name, func(t *testing.T) {
			hosts := deploytest.FleetOf(c.hosts)
			s := hosts.First()
			s.OnTrial = c.onTrial
			if c.stopped {
				s.Running = ""
			}
			deploytest.CheckPlan(t, nil, cmp.Or(checkUpgradable(s, c.leftBehind), checkServersListed(hosts, deploytest.StatusOf(c.members).Members)), c.want)
		})
	}
}

func TestPlanKeptSettings(t *testing.T) {
	s := deploytest.FleetOf("a:S").First()
	s.Settings = layout.Settings{"advertise": {"10.0.0.1"}}
	deploytest.CheckPlan(t, planKeptSettings(s), nil, nil)
	s.Host.Wanted[s.Role] = layout.Settings{"event-ttl": {"2h"}}
	deploytest.CheckPlan(t, planKeptSettings(s), nil, []string{"a: warning: an upgrade changes no settings; ... differs in [event-ttl], ..."})
}

func TestPlanNodeUpgrades(t *testing.T) {
	nodes := deploytest.NodesOf("a b c")
	nodes[2].Status.NodeInfo.KubeletVersion = "v1"
	deploytest.CheckPlan(t, planNodeUpgrades(deploytest.FleetOf("a:SA b:A c:S"), nodes), nil, []string{
		"warning: node c is not listed, and stays at v1",
	})
}
