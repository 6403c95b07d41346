package install

import (
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/deploytest"
	_ "github.com/shepherd-project/shepherd/scripts/testenv"
)

func TestPlanNewCluster(t *testing.T) {
	for name, c := range map[string]struct {
		address     string
		wanted      layout.Settings
		at, guessed string
	}{
		"the address of SSH": {"10.0.0.1", nil, " at 10.0.0.1", "advertise"},
		"the user's address": {"10.0.0.1", layout.Settings{"advertise": {"x"}}, " at x", ""},
		"one interface":      {"10.0.0.1", layout.Settings{"addr": {"10.1.0.1:9876"}}, "", ""},
		"a tunnel":           {"127.0.0.1", nil, "", ""},
		"another IP family":  {"10.0.0.1", layout.Settings{"cluster-cidr": {"fd00::/48"}}, "", ""},
		"only IPv6":          {"fd00::1", nil, " at fd00::1", "advertise cluster-cidr service-cidr"},
	} {
		t.Run(name, func(t *testing.T) {
			first := deploytest.FleetOf("a:s").First()
			first.Host.Address, first.Host.OnlyIPv6 = c.address, strings.Contains(c.address, ":")
			first.Host.Wanted[layout.Server] = c.wanted
			p, guess := planNewCluster(first)
			deploytest.CheckPlan(t, p, nil, []string{"a: will create a new cluster as server a" + c.at})
			if got := strings.Join(guess.Keys(), " "); got != c.guessed {
				t.Errorf("it guesses %q, want %q", got, c.guessed)
			}
		})
	}
}
