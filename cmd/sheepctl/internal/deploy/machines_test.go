package deploy

import (
	"errors"
	"fmt"
	"io"
	"os"
	"strings"
	"testing"

	"github.com/shepherd-project/shepherd/cmd/internal/layout"
)

// inspected returns the machines of a spec. servers and agents name those that have joined, a letter each.
func inspected(t *testing.T, s Spec, servers, agents string) []*host {
	t.Helper()
	hosts, err := s.hosts()
	if err != nil {
		t.Fatal(err)
	}
	for _, h := range hosts {
		h.services = map[layout.Role]*service{}
		for role, joined := range map[layout.Role]string{layout.Server: servers, layout.Agent: agents} {
			s := &service{host: h, role: role}
			if letter := h.host[:1]; strings.Contains(joined, letter) {
				s.joined.ClusterID, s.joined.ID = "cluster", letter
			}
			h.services[role] = s
		}
	}
	return hosts
}

// roles prints the servers, a slash, and the workers.
func roles(hosts []*host) string {
	names := map[layout.Role]string{}
	for _, h := range hosts {
		for role := range h.wanted {
			names[role] += h.host
		}
	}
	return names[layout.Server] + "/" + names[layout.Agent]
}

func TestMachinesBecomeThreeServers(t *testing.T) {
	for _, c := range []struct {
		machines, workers, joined string
		members                   int
		want                      string
	}{
		{"a", "", "", 0, "a/a"},
		{"a,b", "", "", 0, "a/ab"},
		{"a,b,c", "", "", 0, "abc/abc"},
		{"a,b,c,d,e", "", "", 0, "abc/abcde"},
		{"a,b,c", "d", "", 0, "abc/abcd"},
		{"a,b", "c", "", 0, "a/abc"},
		{"a,b,c", "", "ab", 2, "abc/abc"},     // after an interruption
		{"a,b,c", "", "a", 1, "abc/abc"},      // a small cluster grows
		{"a,d,e", "", "a", 3, "a/ade"},        // the other servers need not be listed
		{"a,d,b,c", "", "abc", 0, "abc/adbc"}, // a dry run with stopped servers
		{"a,b,c,d,e", "", "abcde", 5, "abcde/abcde"},
	} {
		hosts := inspected(t, Spec{Machines: []string{c.machines}, Workers: []string{c.workers}}, c.joined, "")
		chooseServers(hosts, c.members)
		if roles(hosts) != c.want {
			t.Errorf("%+v: got %s", c, roles(hosts))
		}
	}
	hosts := inspected(t, Spec{Servers: []string{"a,b,c,d"}, Workers: []string{"a,e"}}, "", "")
	chooseServers(hosts, 0)
	if roles(hosts) != "abcd/ae" {
		t.Errorf("--servers and --workers: got %s", roles(hosts))
	}
}

func TestUpgradeTakesRolesFromMachines(t *testing.T) {
	hosts := inspected(t, Spec{Machines: []string{"a", "b", "c", "d"}}, "ab", "ac")
	keepJoinedRoles(hosts)
	if roles(hosts) != "abd/acd" {
		t.Errorf("got %s", roles(hosts))
	}
}

func TestMachinesInClusterFile(t *testing.T) {
	got := read(t, "machines: [a]\nserver-settings: {x: 1}\nworker-settings: {y: 2}")
	if want := "{ a } map[agent:map[y:[2]] server:map[x:[1]]]\n"; got != want {
		t.Errorf("got %s", got)
	}
}

func TestSplitArgs(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := os.WriteFile("prod", nil, 0o600); err != nil {
		t.Fatal(err)
	}
	for line, want := range map[string]string{
		"a,b,c": " [a,b,c]", "a b c": " [a b c]", "a.example": " [a.example]", "ssh://a,ssh://b": " [ssh://a,ssh://b]", "prod b c": " [prod b c]",
		"prod": "prod []", "missing.yaml": "missing.yaml []", "dir/missing": "dir/missing []",
		"cluster.yml a": `unexpected argument "cluster.yml": name one cluster file, with -f`,
	} {
		file, machines, err := SplitArgs(strings.Fields(line), "")
		got := fmt.Sprint(file, " ", machines)
		if err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("%s: got %q, want %q", line, got, want)
		}
	}
}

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
