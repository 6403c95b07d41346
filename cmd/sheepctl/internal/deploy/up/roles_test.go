package up

import (
	"errors"
	"io"
	"testing"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/clusterfile"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/deploytest"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
)

func TestAListKeepsRoles(t *testing.T) {
	vip := []string{"vip=10.0.0.50"}
	for name, c := range map[string]struct {
		spec                               clusterfile.Spec
		servers, agents, interrupted, want string
	}{
		"dedicated server":       {clusterfile.Spec{}, "abc", "bc", "", "abc/bc"},
		"interrupted":            {clusterfile.Spec{}, "abc", "b", "c", "abc/bc"},
		"file":                   {clusterfile.Spec{MachinesInFile: true}, "abc", "bc", "", "abc/abc"},
		"a VIP adds no server":   {clusterfile.Spec{Set: vip}, "a", "bc", "", "a/bc"},
		"a third machine joins":  {clusterfile.Spec{Set: vip}, "a", "ab", "", "abc/abc"},
		"new cluster with a VIP": {clusterfile.Spec{Set: vip}, "", "", "", "abc/abc"},
	} {
		c.spec.Machines = []string{"a,b,c"}
		u := newUp(session.Options{Spec: c.spec, Out: io.Discard}.Begin())
		_, err := u.Spec.ListedHosts()
		u.Hosts = deploytest.Inspected(t, u.Spec, c.servers, c.agents)
		for _, h := range u.Hosts {
			h.Link = u.Link
			if h.Label == c.interrupted {
				h.Services[layout.Agent].Config = layout.Header
			}
		}
		err = errors.Join(err, u.keepRoles(t.Context()))
		session.ChooseServers(u.Hosts, len(c.servers))
		if got := deploytest.Roles(u.Hosts); err != nil || got != c.want {
			t.Errorf("%s: got %s, %v, want %s", name, got, err, c.want)
		}
	}
}
