package restore

import (
	"fmt"
	"slices"
	"testing"

	"github.com/shepherd-project/shepherd/api/wire"
	"github.com/shepherd-project/shepherd/cmd/internal/layout"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/backupcontent"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/deploy/internal/deploytest"
	"github.com/shepherd-project/shepherd/cmd/sheepctl/internal/description"
)

// backedUp returns the machines of a backup without a description.
func backedUp(servers, nodes string) []*oldMachine {
	var list []wire.Server
	for _, m := range deploytest.StatusOf(servers).Members {
		list = append(list, wire.Server{Name: m.Name, Address: m.Address})
	}
	return machinesOf(backupcontent.Objects{Nodes: deploytest.NodesOf(nodes)}, list)
}

func TestMachinesOfABackup(t *testing.T) {
	described := &description.Description{Machines: []description.Machine{
		{Services: map[layout.Role]description.Service{layout.Agent: {Name: "gone"}}},
		{Services: map[layout.Role]description.Service{layout.Agent: {Name: "d", Unread: true}}},
		{Services: map[layout.Role]description.Service{layout.Server: {Name: "s"}, layout.Agent: {Name: "n"}}},
	}}
	var got []string
	for _, m := range machinesOf(backupcontent.Objects{Described: described, Nodes: deploytest.NodesOf("a e n d")}, []wire.Server{{Name: "a"}, {Name: "b"}, {Name: "s"}}) {
		got = append(got, fmt.Sprint(m.Name, " ", m.Server, m.Worker, len(m.settings)))
	}
	if want := []string{"d false true 0", "n true true 2", "a true true 0", "b true false 0", "e false true 0"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestWhoFollowsWhom(t *testing.T) {
	for name, c := range map[string]struct {
		servers, nodes, hosts string
		anyRole, allLost      bool
		takesRoles            bool
		predecessors, heirs   string
	}{
		"a blank machine for each":  {"a", "b", "x:sa y:sa", true, true, true, "map[x:a y:b]", "map[b:y]"},
		"the user chooses roles":    {"a", "b", "x:a y:s", false, true, false, "map[x:b y:a]", "map[b:x]"},
		"names come first":          {"a", "a b", "x:sa a:sa", true, true, true, "map[a:a x:b]", "map[a:a b:x]"},
		"fewer machines":            {"a", "a b", "x:sa", true, true, false, "map[x:a]", "map[a:x b:x]"},
		"a node may be only off":    {"a", "a b", "x:sa", true, false, false, "map[x:a]", "map[a:x]"},
		"a member follows nobody":   {"", "b", "a:SA", true, false, false, "map[]", "map[]"},
		"the cluster had no worker": {"a", "", "x:sa", true, true, false, "map[x:a]", "map[]"},
	} {
		hosts, l := deploytest.FleetOf(c.hosts), lineage{machines: backedUp(c.servers, c.nodes)}
		for _, h := range hosts {
			h.AnyRole = c.anyRole
		}
		takesRoles := canTakeRoles(hosts, l.machines)
		l.decided.Predecessors = choosePredecessors(hosts, l.machines, takesRoles)
		heirs := l.chooseHeirs(hosts, l.machines, c.allLost)
		if takesRoles != c.takesRoles || fmt.Sprint(l.decided.Predecessors) != c.predecessors || fmt.Sprint(heirs) != c.heirs {
			t.Errorf("%s: takes roles %v, predecessors %v, heirs %v", name, takesRoles, l.decided.Predecessors, heirs)
		}
	}
}
