package session

import (
	"errors"
	"slices"
	"testing"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/machine"
)

func TestServersWhoseReleaseIsJudged(t *testing.T) {
	var hosts machine.Fleet
	for _, label := range []string{"first", "running", "stopped", "former", "blank", "unreachable"} {
		h := &machine.Host{Label: label, Bin: "/usr/bin", Wanted: map[layout.Role]layout.Settings{layout.Server: {}}}
		server := &machine.Service{Host: h, Role: layout.Server, Joined: machine.Membership{ClusterID: "c"}}
		agent := &machine.Service{Host: h, Role: layout.Agent, Running: "unknown"}
		h.Services = map[layout.Role]*machine.Service{layout.Server: server, layout.Agent: agent}
		switch label {
		case "first", "running":
			server.Running = "unknown"
		case "former":
			delete(h.Wanted, layout.Server)
		case "blank":
			server.Joined = machine.Membership{}
		case "unreachable":
			h.Err = errors.New("no route to host")
		}
		hosts = append(hosts, h)
	}
	for name, c := range map[string]struct {
		command Command
		want    []string
	}{
		"a reboot":                    {Command{}, []string{"first", "running"}},
		"an upgrade":                  {Command{ReplacesPrograms: true}, []string{"first", "running", "stopped", "former"}},
		"a removal":                   {Command{Leaving: func() *machine.Host { return hosts[1] }}, []string{"first"}},
		"a removal through that host": {Command{Leaving: func() *machine.Host { return hosts[0] }}, []string{"first", "running"}},
	} {
		var got []string
		for _, s := range serversToJudge(hosts, c.command) {
			got = append(got, s.Host.Label)
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}
