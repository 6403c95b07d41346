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
		"file":                   {Spec{machinesInFile: true}, "abc", "bc", "", "abc/abc"},
		"a VIP adds no server":   {Spec{Set: vip}, "a", "bc", "", "a/bc"},
		"a third machine joins":  {Spec{Set: vip}, "a", "ab", "", "abc/abc"},
		"new cluster with a VIP": {Spec{Set: vip}, "", "", "", "abc/abc"},
	} {
		c.spec.Machines = []string{"a,b,c"}
		u := newUp(Options{Spec: c.spec, Out: io.Discard}.begin())
		_, err := u.Spec.hosts()
		u.hosts = inspected(t, u.Spec, c.servers, c.agents)
		for _, h := range u.hosts {
			h.link = u.link
			if h.label == c.interrupted {
				h.services[layout.Agent].config = layout.Header
			}
		}
		err = errors.Join(err, u.keepRoles(t.Context()))
		chooseServers(u.hosts, len(c.servers))
		if got := roles(u.hosts); err != nil || got != c.want {
			t.Errorf("%s: got %s, %v, want %s", name, got, err, c.want)
		}
	}
}
