package deploy

import (
	"errors"
	"io"
	"testing"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

func TestAListKeepsRoles(t *testing.T) {
	vip := []string{"vip=10.0.0.50"}
	for name, c := range map[string]struct {
		spec                               Spec
		servers, agents, interrupted, want string
	}{
		"dedicated server":       {Spec{}, "abc", "bc", "", "abc/bc"},
		"interrupted":            {Spec{}, "abc", "b", "c", "abc/bc"},
		"file":                   {Spec{MachinesInFile: true}, "abc", "bc", "", "abc/abc"},
		"a VIP adds no server":   {Spec{Set: vip}, "a", "bc", "", "a/bc"},
		"a third machine joins":  {Spec{Set: vip}, "a", "ab", "", "abc/abc"},
		"new cluster with a VIP": {Spec{Set: vip}, "", "", "", "abc/abc"},
	} {
		c.spec.Machines = []string{"a,b,c"}
		u := newUp(Options{Spec: c.spec, Out: io.Discard}.Begin())
		_, err := u.Spec.ListedHosts()
		u.Hosts = Inspected(t, u.Spec, c.servers, c.agents)
		for _, h := range u.Hosts {
			h.Link = u.Link
			if h.Label == c.interrupted {
				h.Services[layout.Agent].Config = layout.Header
			}
		}
		err = errors.Join(err, u.keepRoles(t.Context()))
		ChooseServers(u.Hosts, len(c.servers))
		if got := Roles(u.Hosts); err != nil || got != c.want {
			t.Errorf("%s: got %s, %v, want %s", name, got, err, c.want)
		}
	}
}
