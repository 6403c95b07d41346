package session_test

import (
	"testing"

	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/clusterfile"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/deploytest"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/session"
)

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
		hosts := deploytest.Inspected(t, clusterfile.Spec{Machines: []string{c.machines}, Workers: []string{c.workers}}, c.joined, "")
		session.ChooseServers(hosts, c.members)
		if deploytest.Roles(hosts) != c.want {
			t.Errorf("%+v: got %s", c, deploytest.Roles(hosts))
		}
	}
	hosts := deploytest.Inspected(t, clusterfile.Spec{Servers: []string{"a,b,c,d"}, Workers: []string{"a,e"}}, "", "")
	session.ChooseServers(hosts, 0)
	if deploytest.Roles(hosts) != "abcd/ae" {
		t.Errorf("--servers and --workers: got %s", deploytest.Roles(hosts))
	}
}

func TestUpgradeTakesRolesFromMachines(t *testing.T) {
	hosts := deploytest.Inspected(t, clusterfile.Spec{Machines: []string{"a", "b", "c", "d"}}, "ab", "ac")
	session.KeepJoinedRoles(hosts)
	if deploytest.Roles(hosts) != "abd/acd" {
		t.Errorf("got %s", deploytest.Roles(hosts))
	}
}
